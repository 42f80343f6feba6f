import FleetModel
import FleetStore
import FoundationEssentials
import Glibc
import Logging
import Spawning

/// Makes the files and the running HAProxy match a state. Each round asks HAProxy what it has, so it repairs an interrupted one.
final class Controller {
    private let configuration: GatewayConfiguration
    private let logger: Logger
    private let directory: PrivateDirectory
    private let socket: MasterSocket
    private let account: Account?

    private var process: HAProxyProcess?
    /// What `haproxy.cfg` has, and what that was made from.
    private var written: (files: ProxyFiles, state: GatewayState, pems: PEMFiles)?
    private var writtenAccess: GatewayAccess?
    private var sentAccess: (worker: Int32, access: GatewayAccess)?
    /// The last certificate and public keys that HAProxy could not use.
    private var rejectedPEMs: PEMFiles?
    private var failedReload: (fingerprint: String, retry: ContinuousClock.Instant)?
    /// The old workers that pass their requests on.
    private var replaced: Set<Int32> = []

    /// The instances that fail HAProxy's checks; nil if it did not answer in the last round.
    private(set) var failing: [String]?

    /// How long HAProxy can take to check its files, to start, to reload or to exit.
    private static let patience = Duration.seconds(30)

    init(_ configuration: GatewayConfiguration, logger: Logger) throws {
        (self.configuration, self.logger) = (configuration, logger)
        account = configuration.startsHAProxy ? HAProxyProcess.account : nil
        socket = MasterSocket(path: configuration.socket)
        directory = try PrivateDirectory(configuration.directory, isEnterable: account != nil)
        try directory.write("replaced.acl", [])
        try directory.write("confirmed.map", "time 0\n".utf8)
        try forgetHealth()
    }

    var hasFiles: Bool { directory.has("haproxy.cfg") }

    /// Returns what failed. A step that fails does not stop the others: a full disk must not keep a removed token valid.
    ///
    /// - Parameter state: nil if the database has not answered yet. Then HAProxy runs with the files that are there.
    /// - Parameter isCurrent: whether the last attempt to read the state has succeeded.
    func round(_ state: GatewayState?, isCurrent: Bool, keys: [PEMFiles.Key]) async -> [any Error] {
        var errors: [any Error] = []
        func step(_ body: () async throws -> Void) async {
            do { try await body() } catch { errors.append(error) }
        }
        failing = nil
        if let state { await step { try await write(state, keys: keys) } }
        await step {
            if configuration.startsHAProxy, hasFiles { try await keepRunning() }
            if let written { await step { try await reload(to: written.files.fingerprint) } }
            let processes = try await socket.processes()
            guard let worker = processes.worker else { throw GatewayError("HAProxy has no worker; see its log") }
            await step { try await retire(processes.old) }
            if let state { await step { try await send(state.access, to: worker) } }
            await step { try await endRequests(without: state?.access, in: processes.old + [worker]) }
            let report = try ServerReport(await socket.ask("@!\(worker) show servers state"))
            let servers = state?.servers
            failing = report.failing(of: servers ?? [])
            for command in servers.map(report.commands) ?? [] {
                await step { try await socket.run(command, in: worker) }
            }
            // For GET /health. It is a time, so that HAProxy also notices if this process is gone.
            let confirmation = "set map \(directory.path)/confirmed.map time \(WallClock.milliseconds / 1_000)"
            if isCurrent, errors.isEmpty { try await socket.run(.init(confirmation), in: worker) }
        }
        return errors
    }

    // MARK: Files

    private func write(_ state: GatewayState, keys: [PEMFiles.Key]) async throws {
        if writtenAccess != state.access {
            try directory.write("tokens.map", state.access.lines.joined().utf8)
            writtenAccess = state.access
        }
        // A bad renewal of a certificate must not hold back routes, instances and tokens.
        var pems = PEMFiles(certificate: written?.pems.certificate, keys: keys)
        if let written { try await write(state, pems == rejectedPEMs ? written.pems : pems) }
        if let path = configuration.settings.tlsFile {
            pems.certificate = FileManager.default.contents(atPath: path)
            if pems.certificate == nil { throw GatewayError("cannot read \(path); check gateway.tls_file") }
        }
        guard pems != rejectedPEMs else { throw Self.rejection }
        try await write(state, pems)
    }

    private static let rejection = GatewayError(
        "HAProxy rejects the new configuration, and has printed why; check gateway.tls_file and jwt.jwks_url")

    private func write(_ state: GatewayState, _ pems: PEMFiles) async throws {
        guard written?.state != state || written?.pems != pems else { return }
        let files = ProxyFiles(configuration, state, pems: pems, account: account)
        if files.fingerprint != written?.files.fingerprint {
            for content in pems.contents { try directory.write(ProxyFiles.name(ofPEM: content), content) }
            guard try await isValid(files.text) else {
                if pems != written?.pems { rejectedPEMs = pems }
                throw Self.rejection
            }
        }
        try directory.write("haproxy.cfg", files.text.utf8)
        written = (files, state, pems)
        let used = pems.contents.map(ProxyFiles.name)
        try directory.remove { $0 == "candidate" || $0.hasPrefix("copy-") && !used.contains($0) }
    }

    private func isValid(_ text: String) async throws -> Bool {
        // Without the program, only the reload can tell. If that fails, the running worker goes on.
        if !configuration.startsHAProxy, HAProxyProcess.executable == nil { return true }
        try directory.write("candidate", text.utf8)
        return try await HAProxyProcess.start(
            ["-c", "-f", "\(directory.path)/candidate"], in: directory.path, output: -1, errors: STDERR_FILENO,
            endsWithUs: true
        ).end(within: Self.patience)
    }

    /// Leaves only the format's version. At a later start, the saved health would be out of date.
    private func forgetHealth() throws { try directory.write("servers.state", "1\n".utf8) }

    // MARK: The running HAProxy

    private func send(_ access: GatewayAccess, to worker: Int32) async throws {
        guard sentAccess?.worker != worker || sentAccess?.access != access else { return }
        sentAccess = nil
        try await socket.replace(map: "\(directory.path)/tokens.map", with: access.lines, in: worker)
        sentAccess = (worker, access)
    }

    /// Ends the WebSockets, streams and polls at services whose token is no longer valid. `gaia web` ends its own.
    private func endRequests(without access: GatewayAccess?, in workers: [Int32]) async throws {
        var requests = OpenRequests(access: access, now: WallClock.milliseconds / 1_000)
        // An old worker can exit at any moment, so these answers are not checked.
        for worker in workers { requests.read(table: try await socket.ask("@!\(worker) \(OpenRequests.question)")) }
        guard requests.hasEnded else { return }
        for worker in workers {
            for _ in 1...OpenRequests.attempts {
                let commands = requests.commands(sessions: try await socket.ask("@!\(worker) show sess"))
                if commands.isEmpty { break }
                for command in commands { _ = try await socket.ask("@!\(worker); \(command)") }
            }
        }
    }

    private func reload(to fingerprint: String) async throws {
        func isCurrent() async throws -> Bool {
            try await socket.ask("@1 get var proc.fingerprint").contains("<\(fingerprint)>")
        }
        guard try await !isCurrent() else { return }
        let failure = GatewayError(
            "HAProxy did not load \(directory.path)/haproxy.cfg and keeps its old routes; see its log")
        // If a port is taken, HAProxy pauses its listeners while it tries, so we must not repeat that in each round.
        if let failedReload, failedReload.fingerprint == fingerprint, .now < failedReload.retry { throw failure }
        try directory.write("servers.state", await socket.ask("@1 show servers state").utf8)
        // `try?`: the master drops its connections while it reloads. The fingerprint shows the result.
        _ = try? await socket.ask("reload")
        _ = try await becomesTrue(within: Self.patience) { await answers() }
        try forgetHealth()
        guard try await isCurrent() else {
            failedReload = (fingerprint, .now + Self.patience)
            throw failure
        }
        logger.info("HAProxy has reloaded")
    }

    private func retire(_ old: [Int32]) async throws {
        replaced.formIntersection(old)
        for worker in old where !replaced.contains(worker) {
            do {
                try await socket.run(.init("add acl \(directory.path)/replaced.acl 1"), in: worker)
                replaced.insert(worker)
            } catch {
                // Usually it has just closed its last connection and exits.
                guard try await becomesTrue(within: .seconds(1), { try await !socket.processes().old.contains(worker) })
                else { throw error }
            }
        }
    }

    // MARK: The process

    private func keepRunning() async throws {
        if let process {
            guard process.hasEnded else { return }
            try await process.end(within: Self.patience)
            logger.error("HAProxy has ended; starting it again")
        } else if directory.has("master.sock"), try await becomesTrue(within: .seconds(1), { await answers() }) {
            process = try HAProxyProcess(adopting: await socket.processes().master)
            return logger.info("adopted the running HAProxy")
        }
        let isEmbedded = configuration.isEmbedded
        let child = try HAProxyProcess.start(
            ["-W", "-S", "\(socket.path),mode,600", "-f", "\(directory.path)/haproxy.cfg"], in: directory.path,
            output: isEmbedded ? -1 : STDOUT_FILENO, errors: isEmbedded ? -1 : STDERR_FILENO, endsWithUs: isEmbedded)
        process = child
        guard try await becomesTrue(within: Self.patience, { await answers() || child.hasEnded }), !child.hasEnded
        else {
            child.signal(SIGKILL)
            throw GatewayError(
                "HAProxy did not start; check that gateway.listen (\(configuration.listen)) and gateway.stats_listen are free"
            )
        }
    }

    private func answers() async -> Bool { await (try? socket.processes()) != nil }

    /// Drains and ends our HAProxy. One that runs beside us goes on.
    func stop() async throws {
        if let process {
            process.signal(SIGUSR1)
            // HAProxy would also wait for idle connections. A second is enough for requests that are on their way.
            let earliest = ContinuousClock.now + .seconds(1)
            _ = try await becomesTrue(within: configuration.settings.drainTimeout) {
                if process.hasEnded || .now < earliest { return process.hasEnded }
                return await (try? hasRequests()) == false
            }
            process.signal(SIGTERM)
            try await process.end(within: Self.patience)
            try directory.remove { $0 == "master.sock" }
        }
        if configuration.settings.directory == nil, !directory.has("master.sock") {
            try FileManager.default.removeItem(atPath: directory.path)
        }
    }

    private func hasRequests() async throws -> Bool {
        let processes = try await socket.processes()
        for worker in processes.old + [processes.worker].compactMap(\.self) {
            // The list always has this command's own session.
            if try await socket.run(.init("show sess", ["0x"]), in: worker).contains(" fe=gateway ") { return true }
        }
        return false
    }
}
