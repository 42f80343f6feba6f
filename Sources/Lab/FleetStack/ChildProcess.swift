import CLinux
import FleetModel
import FoundationEssentials
import Glibc
import Spawning
import Synchronization
import SystemThreads

/// A child process.
///
/// It ends with this process, even if this process is killed. One thread per child waits in poll(2) and collects its
/// output and its exit status. So no child stays a zombie, and no signal is sent to an id that the system may have reused.
package final class ChildProcess: Sendable {
    /// Where the child's standard output and standard error go. Its standard input is empty.
    package enum Output: Sendable, Hashable {
        /// The same as for this process.
        case inherit
        /// Discarded.
        case null
        /// Appended to this file, which is created with mode 0600 if absent.
        case file(String)
        /// Captured in ``ChildProcess/capturedOutput``.
        case capture
    }

    /// How a process ended.
    package enum ExitStatus: Sendable, Hashable, CustomStringConvertible {
        case exited(Int32)
        case signalled(Int32)

        package var isSuccess: Bool { self == .exited(0) }

        package var description: String {
            switch self {
            case .exited(let code): "exited with code \(code)"
            case .signalled(let signal): "was killed by signal \(signal)"
            }
        }
    }

    /// The maximum of captured output. If a child writes more, the rest is dropped and the child continues.
    package static let captureBytesMax = 16 << 20

    private struct State {
        /// Both streams, in order of arrival.
        var output: [UInt8] = []
        var standardOutput: [UInt8] = []
        var standardError: [UInt8] = []
        var isTruncated = false
    }

    package let processID: Int32
    /// The file that was executed.
    package let executable: String
    private let state = Mutex(State())
    private let status = OneShot<ExitStatus>()

    private init(processID: Int32, executable: String) {
        self.processID = processID
        self.executable = executable
    }

    /// Starts a child. It already runs the new program when this returns.
    ///
    /// - Parameters:
    ///   - executable: a path, or a name that is searched for in PATH.
    ///   - arguments: without the program's own name.
    ///   - environment: the whole environment; nil for that of this process.
    ///   - directory: its working directory; nil for that of this process.
    ///   - output: where standard output and standard error go.
    ///   - ownSession: whether it gets its own session, so that Ctrl-C in the terminal does not reach it.
    ///   - user: the user to run it as, which is possible only for root; nil for the current user.
    /// - Throws: ``StackError``.
    package static func start(
        executable: String,
        arguments: [String] = [],
        environment: [String: String]? = nil,
        directory: String? = nil,
        output: Output = .inherit,
        ownSession: Bool = false,
        user: String? = nil
    ) throws -> ChildProcess {
        var account: Account?
        if let user {
            account = Account(name: user)
            if account == nil {
                throw StackError(.startFailed, "Cannot run \(executable) as \(user): there is no such user.")
            }
        }
        return try start(
            ChildDescription(
                executable: try located(executable),
                arguments: arguments,
                environment: environment ?? ProcessInfo.processInfo.environment,
                directory: directory,
                ownSession: ownSession,
                parentDeathSignal: SIGKILL,
                account: account
            ),
            output: output
        )
    }

    static func start(_ description: ChildDescription, output: Output) throws -> ChildProcess {
        var description = description
        var reading: (output: Int32, error: Int32)?
        var lent: [Int32] = []
        defer { for descriptor in lent { close(descriptor) } }
        switch output {
        case .inherit:
            (description.output, description.error) = (STDOUT_FILENO, STDERR_FILENO)
        case .null:
            break
        case .file(let path):
            let descriptor = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0o600)
            guard descriptor >= 0 else { throw systemError("Cannot open \(path) for the output of a child") }
            lent = [descriptor]
            (description.output, description.error) = (descriptor, descriptor)
        case .capture:
            let output = try pipe()
            lent = [output.write]
            let error: (read: Int32, write: Int32)
            do { error = try pipe() } catch {
                close(output.read)
                throw error
            }
            lent.append(error.write)
            reading = (output.read, error.read)
            (description.output, description.error) = (output.write, error.write)
        }

        do {
            let processID = try spawn(description)
            let child = ChildProcess(processID: processID, executable: description.executable)
            try child.watch(reading)
            return child
        } catch {
            if let reading {
                close(reading.output)
                close(reading.error)
            }
            throw error
        }
    }

    private static func spawn(_ child: ChildDescription) throws -> Int32 {
        do { return try child.spawn() } catch {
            let reason = "\(errorText(error.code)) (errno \(error.code)) while \(error.action)"
            throw StackError(.startFailed, "Cannot start \(child.executable): \(reason).")
        }
    }

    /// Sends a signal. Does nothing if the child has ended.
    package func signal(_ number: Int32) throws {
        try state.withLock { _ in
            // The exit status is collected under the same lock. Until then the system does not reuse the id.
            guard isRunning else { return }
            guard kill(processID, number) == 0 else {
                throw systemError("Cannot send signal \(number) to \(executable)")
            }
        }
    }

    /// Pauses the child (SIGSTOP). Returns when it has stopped or ended. SIGCONT resumes it.
    ///
    /// - Returns: false if it has ended.
    @discardableResult
    package func pause() async throws -> Bool {
        // If it still runs after its identity was read, the id has not been reused.
        guard let identity = ProcessIdentity(name: executable, processID: processID), isRunning else { return false }
        return try await identity.pause()
    }

    /// Waits until the child has ended, and returns how.
    package func exitStatus() async -> ExitStatus { await status.waitUncancelled() }

    /// Waits until the child has ended, and returns how; nil if it still runs after the time limit.
    package func exitStatus(within limit: Duration) async -> ExitStatus? {
        try? await runDespiteCancellation(within: limit) { await self.status.wait() }
    }

    /// Stops the child with SIGTERM, or with SIGKILL after the grace period. Returns how it ended.
    @discardableResult
    package func stop(grace: Duration = .seconds(10)) async throws -> ExitStatus {
        try signal(SIGTERM)
        if let status = await exitStatus(within: grace) { return status }
        try signal(SIGKILL)
        return await exitStatus()
    }

    /// Whether it has not ended yet.
    package var isRunning: Bool { status.value == nil }

    /// The captured standard output and standard error so far, in order of arrival.
    package var capturedOutput: String { state.withLock { String(decoding: $0.output, as: UTF8.self) } }

    /// The part of ``capturedOutput`` from standard output.
    package var standardOutput: String { state.withLock { String(decoding: $0.standardOutput, as: UTF8.self) } }

    /// The part of ``capturedOutput`` from standard error.
    package var standardError: String { state.withLock { String(decoding: $0.standardError, as: UTF8.self) } }

    /// Whether some output was dropped; see ``captureBytesMax``.
    package var isOutputTruncated: Bool { state.withLock { $0.isTruncated } }

    /// Waits until the captured output contains a text. Returns false if the child ends or the time limit passes first.
    package func awaitOutput(containing text: String, within limit: Duration) async throws -> Bool {
        let found: Bool? = try await polling(within: limit, every: .milliseconds(10)) {
            let ended = !isRunning
            if capturedOutput.contains(text) { return true }
            return ended ? false : nil
        }
        return found ?? false
    }
}

// MARK: - The thread that collects output and exit status

extension ChildProcess {
    private func watch(_ reading: (output: Int32, error: Int32)?) throws {
        let descriptor = gaia_pidfd_open(processID)
        let openError = errno
        do {
            guard descriptor >= 0 else {
                throw StackError("Cannot watch \(executable): \(errorText(openError)).")
            }
            try startThread("child") { self.collect(descriptor, reading) }
        } catch {
            // Without this thread the child must not keep running.
            kill(processID, SIGKILL)
            waitpid(processID, nil, 0)
            if descriptor >= 0 { close(descriptor) }
            throw error
        }
    }

    private func collect(_ descriptor: Int32, _ reading: (output: Int32, error: Int32)?) {
        // poll ignores negative descriptors.
        var entries = [descriptor, reading?.output ?? -1, reading?.error ?? -1].map {
            pollfd(fd: $0, events: Int16(POLLIN), revents: 0)
        }
        repeat {
            _ = poll(&entries, nfds_t(entries.count), -1)
            // Also after its end, because its last output can still be in the pipes. Later output of its children is ignored.
            for index in 1...2 where entries[index].fd >= 0 && !drain(entries[index].fd, isOutput: index == 1) {
                close(entries[index].fd)
                entries[index].fd = -1
            }
        } while entries[0].revents == 0

        for entry in entries where entry.fd >= 0 { close(entry.fd) }
        state.withLock { _ in
            var code: Int32 = 0
            while waitpid(processID, &code, 0) < 0 && errno == EINTR {}
            // The lower seven bits are the signal, the next byte is the exit code.
            status.set(code & 0x7F == 0 ? .exited((code >> 8) & 0xFF) : .signalled(code & 0x7F))
        }
    }

    /// Reads all available output. Returns false when the pipe is closed.
    private func drain(_ descriptor: Int32, isOutput: Bool) -> Bool {
        var buffer = [UInt8](repeating: 0, count: 65536)
        while true {
            let count = read(descriptor, &buffer, buffer.count)
            if count == 0 { return false }
            if count < 0 {
                if errno == EINTR { continue }
                return errno == EAGAIN
            }
            state.withLock { state in
                let kept = buffer.prefix(min(count, Self.captureBytesMax - state.output.count))
                state.isTruncated = state.isTruncated || kept.count < count
                state.output += kept
                if isOutput { state.standardOutput += kept } else { state.standardError += kept }
            }
        }
    }

    /// A pipe whose reading end never blocks.
    private static func pipe() throws -> (read: Int32, write: Int32) {
        var ends: [Int32] = [0, 0]
        guard gaia_pipe(&ends) == 0, fcntl(ends[0], F_SETFL, O_NONBLOCK) == 0 else {
            throw systemError("Cannot make a pipe")
        }
        return (ends[0], ends[1])
    }

    /// The path of a program, searched for in PATH. A name with a slash is returned as it is.
    ///
    /// - Throws: ``StackError`` if it is not found.
    package static func located(_ executable: String) throws -> String {
        guard !executable.contains("/") else { return executable }
        let path = ProcessInfo.processInfo.environment["PATH"] ?? "/usr/local/bin:/usr/bin:/bin"
        for directory in path.split(separator: ":") {
            let candidate = "\(directory)/\(executable)"
            if access(candidate, X_OK) == 0 { return candidate }
        }
        throw StackError(.startFailed, "\(executable) was not found in PATH (\(path)).")
    }
}
