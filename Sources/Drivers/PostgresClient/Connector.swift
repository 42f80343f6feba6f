import CPostgres
import Credentials
import Logging
import PortableC
import Synchronization
import SystemThreads

/// Owns one `PGconn`. It is moved, never shared.
///
/// `@unchecked Sendable`: libpq allows one thread at a time to use a connection. This value cannot be copied, so it has one owner
/// at a time.
struct ConnectionHandle: ~Copyable, @unchecked Sendable {
    let raw: OpaquePointer
    /// libpq has an unretained pointer to it, for notices.
    let notices: NoticeLog

    init(adopting raw: OpaquePointer, notices: NoticeLog) {
        self.raw = raw
        self.notices = notices
        PQsetNoticeReceiver(
            raw,
            { context, result in
                guard let context, let result else { return }
                Unmanaged<NoticeLog>.fromOpaque(context).takeUnretainedValue().log(result)
            }, Unmanaged.passUnretained(notices).toOpaque())
    }

    deinit { PQfinish(raw) }
}

/// Writes the server's notices to the log.
final class NoticeLog: Sendable {
    /// A cancel request also ends a commit's wait for a synchronous standby. The server then only warns, and reports success.
    let sawUnreplicatedCommit = Atomic(false)
    private let logger: Logger
    init(_ logger: Logger) { self.logger = logger }

    fileprivate func log(_ result: OpaquePointer) {
        if ResultFields.text(result, cpostgres_diag_function) == "SyncRepWaitForLSN" {
            sawUnreplicatedCommit.store(true, ordering: .relaxed)
        }
        let severity = ResultFields.text(result, cpostgres_diag_severity) ?? ""
        let message = ResultFields.text(result, cpostgres_diag_message) ?? ""
        let level: Logger.Level =
            switch severity {
            case "WARNING", "ERROR", "FATAL", "PANIC": .warning
            case "NOTICE", "INFO": .info
            default: .debug
            }
        logger.log(level: level, "\(message)", metadata: ["severity": "\(severity)"])
    }
}

enum ResultFields {
    static func text(_ result: OpaquePointer, _ field: Int32) -> String? {
        PQresultErrorField(result, field).map { String(cString: $0) }
    }

    static func error(_ result: OpaquePointer) -> PostgresError {
        guard let state = text(result, cpostgres_diag_sqlstate) else {
            // Without a SQLSTATE the error comes from libpq and concerns the connection.
            let message = PQresultErrorMessage(result).map { trimmed(String(cString: $0)) } ?? "no message"
            return PostgresError(kind: .connectionLost, message: message)
        }
        // PostgreSQL always names its function. This is a pooler that has lost the server, perhaps after the commit.
        if state.hasPrefix("08"), text(result, cpostgres_diag_function) == nil {
            return PostgresError(kind: .connectionLost, message: text(result, cpostgres_diag_message) ?? "")
        }
        var error = PostgresError(
            kind: .server(sqlState: state), message: text(result, cpostgres_diag_message) ?? "",
            severity: text(result, cpostgres_diag_severity), detail: text(result, cpostgres_diag_detail),
            hint: text(result, cpostgres_diag_hint), constraint: text(result, cpostgres_diag_constraint))
        // The message may be translated, and 0A000 has other causes too. The name of the server function is unambiguous.
        error.isStalePlan =
            state == "26000" || (state == "0A000" && text(result, cpostgres_diag_function) == "RevalidateCachedQuery")
        return error
    }

    static func trimmed(_ text: String) -> String {
        var text = Substring(text)
        while let last = text.last, last.isNewline || last == " " { text.removeLast() }
        return String(text)
    }
}

/// One connection attempt, on its own thread. DNS lookups block inside libpq and must not delay other connections.
final class ConnectAttempt: Sendable {
    enum Outcome: Sendable {
        case connected
        case failed(PostgresError)
    }

    private let configuration: PostgresConfiguration
    private let logger: Logger
    private let stop = Wakeup()
    private let stopped = Atomic<Bool>(false)
    private let made = Mutex<ConnectionHandle?>(nil)

    init(_ configuration: PostgresConfiguration, logger: Logger) {
        self.configuration = configuration
        self.logger = logger
    }

    /// - Parameter report: called once, on the attempt's thread.
    func start(report: @escaping @Sendable (Outcome) -> Void) {
        guard stop != nil else {
            return report(
                .failed(PostgresError(kind: .unavailable, message: "no free file descriptor for a connection")))
        }
        do { try SystemThread.start("pg-connect") { [self] in report(connect()) } } catch {
            report(.failed(PostgresError(kind: .unavailable, message: "cannot connect: \(error)")))
        }
    }

    func abort() {
        stopped.store(true, ordering: .releasing)
        stop?.signal()
    }

    /// The connection, once, after ``Outcome/connected``.
    func take() -> ConnectionHandle? { made.withLock { $0.take() } }

    private func connect() -> Outcome {
        var hosts = configuration.hostsToTry
        var failures: [PostgresError] = []
        while failures.count < hosts.count {
            if stopped.load(ordering: .acquiring) { return .failed(.poolClosed) }
            let host = hosts[failures.count]
            guard case .failed(let error) = logIn(host) else { return .connected }
            if failures.count < configuration.hosts.count, let again = configuration.secondChoice(host, after: error) {
                hosts.append(again)
            }
            failures.append(error)
        }
        // The last host is often only a standby, and the reason that matters is that of another.
        var failure = failures[failures.count - 1]
        failure.message = failures.map(\.message).joined(separator: "; ")
        return .failed(failure)
    }

    /// If the password is refused and its file has another, tries that too. libpq reads the certificates for each connection.
    private func logIn(_ host: [String: String]) -> Outcome {
        let credential = configuration.password ?? Credential(host["password"] ?? "")
        let password = credential.value
        let outcome = connect(host.merging(["password": password]) { $1 })
        // The class 28 is "invalid authorization specification". Servers that ask PAM or LDAP do not use 28P01.
        guard case .failed(var error) = outcome, error.sqlState?.hasPrefix("28") == true else { return outcome }
        if credential.reload() != password { return logIn(host) }
        if error.sqlState == "28P01", error.hint == nil { error.hint = credential.advice }
        return .failed(error)
    }

    private func connect(_ host: [String: String]) -> Outcome {
        let deadline = MonotonicInstant.now + configuration.connectTimeout
        guard let handle = begin(host) else {
            return .failed(PostgresError(kind: .unavailable, message: "libpq is out of memory"))
        }
        // Only verbose messages contain the SQLSTATE of a refused connection.
        PQsetErrorVerbosity(handle.raw, PQERRORS_VERBOSE)
        if PQstatus(handle.raw) == CONNECTION_BAD { return .failed(refusal(handle.raw)) }
        var wanted = Int16(POLLOUT)
        while true {
            if let problem = wait(for: wanted, on: PQsocket(handle.raw), until: deadline) { return .failed(problem) }
            switch PQconnectPoll(handle.raw) {
            case PGRES_POLLING_READING: wanted = Int16(POLLIN)
            case PGRES_POLLING_WRITING: wanted = Int16(POLLOUT)
            case PGRES_POLLING_OK:
                PQsetErrorVerbosity(handle.raw, PQERRORS_DEFAULT)
                guard PQsetnonblocking(handle.raw, 1) == 0, PQenterPipelineMode(handle.raw) == 1 else {
                    return .failed(refusal(handle.raw))
                }
                keep(handle)
                return .connected
            default: return .failed(refusal(handle.raw))
            }
        }
    }

    private func keep(_ handle: consuming ConnectionHandle) {
        // A closure cannot consume a captured value, but it can take it out of an optional.
        var handle: ConnectionHandle? = consume handle
        made.withLock { $0 = handle.take() }
    }

    private func begin(_ host: [String: String]) -> ConnectionHandle? {
        let pairs = configuration.keywords(host: host).filter { !$0.value.isEmpty }
        let keywords = pairs.map { strdup($0.key) }
        let values = pairs.map { strdup($0.value) }
        defer { for text in keywords + values { free(text) } }
        let raw = (keywords.map { UnsafePointer($0) } + [nil]).withUnsafeBufferPointer { keywords in
            (values.map { UnsafePointer($0) } + [nil]).withUnsafeBufferPointer { values in
                PQconnectStartParams(keywords.baseAddress, values.baseAddress, 0)
            }
        }
        return raw.map { ConnectionHandle(adopting: $0, notices: NoticeLog(logger)) }
    }

    private func wait(for events: Int16, on socket: Int32, until deadline: MonotonicInstant) -> PostgresError? {
        while true {
            if stopped.load(ordering: .acquiring) { return .poolClosed }
            var waits = [
                pollfd(fd: socket, events: events, revents: 0),
                pollfd(fd: stop?.descriptor ?? -1, events: Int16(POLLIN), revents: 0),
            ]
            let ready = poll(&waits, 2, deadline.millisecondsLeft)
            if ready > 0, waits[1].revents == 0 { return nil }
            if ready == 0 {
                return PostgresError(
                    kind: .unavailable,
                    message: "\(configuration.target): cannot connect within \(configuration.connectTimeout); "
                        + "is the server overloaded, stopped, or behind a firewall?")
            }
        }
    }

    /// Splits libpq's message into SQLSTATE and text: `…FATAL:  28P01: password authentication failed…`.
    /// For a failed connection, libpq has only this text. A pooler also uses one SQLSTATE for all its refusals.
    private func refusal(_ raw: OpaquePointer) -> PostgresError {
        let lines = ResultFields.trimmed(String(cString: PQerrorMessage(raw))).split(separator: "\n")
        let text = lines.filter { !$0.hasPrefix("LOCATION:") }.map { $0.drop(while: \.isWhitespace) }
            .joined(separator: "; ")
        if let match = text.firstMatch(of: #/:  ([0-9A-Z]{5}): /#) {
            // A new session may have to write a cache of the catalogs. If the disk has no room for it, older servers report an
            // internal error (`write_relcache_init_file`).
            let isDiskFull = match.output.1 == "XX000" && text.contains("could not write init file")
            let state = isDiskFull ? PostgresError.diskFull : String(match.output.1)
            var message = text
            message.removeSubrange(match.output.1.startIndex..<match.range.upperBound)
            let kind = state == "08P01" ? Self.poolerRefusals.first { message.contains($0.key) }?.value : nil
            return PostgresError(kind: kind ?? .server(sqlState: state), message: message, severity: "FATAL")
        }
        if PQconnectionNeedsPassword(raw) == 1 {
            return PostgresError(
                kind: .server(sqlState: "28P01"), message: text, hint: "set the password in the URL or in ~/.pgpass")
        }
        return PostgresError(kind: .unavailable, message: text.isEmpty ? "no connection" : text)
    }

    /// PgBouncer has one SQLSTATE for all errors. A retry cannot fix these.
    private static let poolerRefusals: [String: PostgresError.Kind] = [
        "authentication failed": .server(sqlState: "28P01"), "no such user": .server(sqlState: "28000"),
        "no such database": .server(sqlState: "3D000"), "unsupported startup parameter": .invalidConfiguration,
    ]
}

/// Asks the server to cancel what a connection runs. `PQcancel` opens its own connection and blocks, so it runs on its own
/// thread.
enum Cancellation {
    /// - Parameter done: called once, on that thread, when the server has received the request or could not be reached.
    /// - Returns: false if the request could not be started.
    static func start(_ raw: OpaquePointer, logger: Logger, done: @escaping @Sendable () -> Void) -> Bool {
        guard let cancel = PQgetCancel(raw) else { return false }
        // Only the address is passed on. The new thread is its only user from here on.
        let address = UInt(bitPattern: cancel)
        do {
            try SystemThread.start("pg-cancel") {
                guard let cancel = OpaquePointer(bitPattern: address) else { return }
                var message = [CChar](repeating: 0, count: 256)
                if PQcancel(cancel, &message, Int32(message.count)) == 0 {
                    let text = message.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }
                    logger.debug("cannot cancel a statement: \(String(decoding: text, as: UTF8.self))")
                }
                PQfreeCancel(cancel)
                done()
            }
            return true
        } catch {
            logger.debug("cannot cancel a statement: \(error)")
            PQfreeCancel(cancel)
            return false
        }
    }
}
