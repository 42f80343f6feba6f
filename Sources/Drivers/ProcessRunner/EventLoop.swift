import CLinux
import Glibc
import SystemThreads

/// The thread that serves all runs: it reads their output and control sockets, watches their deadlines, and starts the fork
/// server.
///
/// It blocks only while it waits for the next event. The first run starts the fork server. If the fork server dies, its runs end,
/// and the next run starts another.
final class EventLoop {
    private struct ForkServer {
        let process: Int32
        let socket: Int32
    }

    /// What an event belongs to. The upper bits of its token contain the run's ticket.
    private enum Source: UInt64 {
        case control, output, error
        /// Events that belong to no run have ticket 0.
        static let inbox: UInt64 = 0
        static let server: UInt64 = 1
    }

    private let inbox: Inbox<Message>
    private let watch: Duration
    private let runsParent: String?
    private let poller = Poller.required()
    private let root: Int32
    private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 64 << 10, alignment: 16)

    private var server: ForkServer?
    private var runs: [UInt64: Run] = [:]
    /// Requests that did not fit into the fork server's socket yet, oldest first.
    private var waiting: [LaunchRequest] = []
    /// The earliest deadline of all runs.
    private var nextDeadline: ContinuousClock.Instant?
    private var isClosing = false

    /// How soon a request is sent again.
    private static let sendRetry: Duration = .milliseconds(1)
    /// How long to wait for the fork server to exit.
    private static let serverExitMilliseconds: Int32 = 10_000

    init(_ inbox: Inbox<Message>, watch: Duration, runsParent: String?) {
        self.inbox = inbox
        self.watch = watch
        self.runsParent = runsParent
        root = open("/", gaia_open_path | O_DIRECTORY | O_CLOEXEC)
        precondition(root >= 0, "cannot open / for the thread that runs processes; raise the limit of open files")
        add(inbox.wakeup.descriptor, Source.inbox)
    }

    deinit {
        close(root)
        buffer.deallocate()
    }

    func run() {
        while !(isClosing && runs.isEmpty) {
            poller.wait(milliseconds: waitMilliseconds) { token, _ in handle(token) }
            for message in inbox.takeAll() { handle(message) }
            sendWaiting()
            checkDeadlines()
        }
        stopServer()
        for message in inbox.close() { message.refuse() }
    }

    // MARK: Messages

    private func handle(_ message: Message) {
        switch message {
        case .start(let ticket, let command, let promise):
            if isClosing { message.refuse() } else { start(ticket, command, promise) }
        case .stop(let ticket, let cause): stop(ticket, cause, isGraceful: true)
        case .pull(let ticket, let pipe, let continuation):
            guard let run = runs[ticket] else { return continuation.resume(returning: nil) }
            run.reader(pipe).pull(continuation, buffer)
            updateWatch(run.reader(pipe), ticket, pipe)
        case .discard(let ticket, let pipe):
            guard let run = runs[ticket] else { return }
            run.reader(pipe).discard(buffer)
            updateWatch(run.reader(pipe), ticket, pipe)
        case .identify(let continuation): continuation.resume(returning: server?.process)
        case .close:
            isClosing = true
            for ticket in runs.keys { stop(ticket, .cancelled, isGraceful: false) }
        }
    }

    private func start(_ ticket: UInt64, _ command: ProcessCommand, _ promise: Promise) {
        guard let request = LaunchRequest(ticket, command, watch: watch) else {
            let reason = errorText(errno)
            return promise.set(
                .failure(
                    ProcessError(
                        .exhausted, "cannot create pipes for the program: \(reason); raise the limit of open files")))
        }
        let run = Run(command, request, promise)
        runs[ticket] = run
        add(run.control, token(ticket, .control))
        updateWatch(run.output, ticket, .output)
        updateWatch(run.error, ticket, .error)
        noteDeadline(run.stages.deadline)
        waiting.append(request)
    }

    private func stop(_ ticket: UInt64, _ cause: ProcessEnd.Cause, isGraceful: Bool) {
        if let action = runs[ticket]?.stages.stop(cause, isGraceful: isGraceful, at: .now) { carryOut(ticket, action) }
        if let run = runs[ticket] { noteDeadline(run.stages.deadline) }
    }

    private func carryOut(_ ticket: UInt64, _ action: RunStages.Action) {
        guard let run = runs[ticket] else { return }
        run.carryOut(action)
        noteDeadline(run.stages.deadline)
        if action == .abandon {
            finish(
                ticket,
                .failure(
                    ProcessError(.unkillable, "the program has not ended \(RunStages.killTimeout) after it was killed"))
            )
        }
    }

    // MARK: Events

    private func handle(_ token: UInt64) {
        let ticket = token >> 2
        guard ticket > 0 else {
            if token == Source.server { readServer() }
            return
        }
        switch Source(rawValue: token & 3) {
        case .control: readControl(ticket)
        case .output: read(ticket, .output)
        case .error: read(ticket, .error)
        case nil: break
        }
    }

    private func read(_ ticket: UInt64, _ pipe: OutputPipe) {
        guard let reader = runs[ticket]?.reader(pipe), reader.isWanted else { return }
        reader.read(buffer)
        updateWatch(reader, ticket, pipe)
    }

    private func readControl(_ ticket: UInt64) {
        guard let run = runs[ticket], run.report == nil else { return }
        var report = gaia_job_report()
        switch gaia_control_receive(run.control, &report) {
        case 1 where report.memory_bytes > 0: run.onMemory?(Int(report.memory_bytes))
        case 1:
            run.report = report
            poller.forget(run.control)
            // All processes that could write have ended.
            run.output.finish(buffer)
            run.error.finish(buffer)
            finishIfOver(ticket)
        case 0:
            finish(
                ticket,
                .failure(
                    ProcessError(.lost, "the program's supervisor process, or the fork server, was killed")))
        default: break
        }
    }

    /// Watches a pipe only while its reader wants data. epoll reports a closed pipe again and again, so do not watch a stream
    /// while nobody waits for its next piece.
    private func updateWatch(_ reader: OutputReader, _ ticket: UInt64, _ pipe: OutputPipe) {
        if reader.isOpen && reader.isWanted != reader.isWatched {
            reader.isWatched = reader.isWanted
            if reader.isWatched {
                add(reader.descriptor, token(ticket, pipe == .output ? .output : .error))
            } else {
                poller.forget(reader.descriptor)
            }
        }
        finishIfOver(ticket)
    }

    private func finishIfOver(_ ticket: UInt64) {
        guard let run = runs[ticket], let report = run.report, !run.output.isOpen, !run.error.isOpen else { return }
        finish(ticket, run.result(report, .now))
    }

    private func finish(_ ticket: UInt64, _ result: Result<ProcessEnd, ProcessError>) {
        guard let run = runs.removeValue(forKey: ticket) else { return }
        run.output.close()
        run.error.close()
        // When the socket closes, the supervisor kills what is left.
        close(run.control)
        waiting.removeAll { $0.ticket == ticket }
        run.promise.set(result)
    }

    // MARK: The fork server

    private func sendWaiting() {
        while let request = waiting.first {
            guard let server = server ?? startServer() else { return }
            switch request.send(server.socket, root: root) {
            case .sent: waiting.removeFirst()
            case .later: return
            case .serverGone: stopServer()
            }
        }
    }

    /// Returns nil if it cannot be started; all waiting runs have failed then.
    private func startServer() -> ForkServer? {
        var socket: Int32 = -1
        var failure = gaia_spawn_failure()
        let process = gaia_fork_server_start(runsParent ?? "", &socket, &failure)
        guard process > 0 else {
            let error = ProcessError(
                .notStarted(errno: failure.error),
                "cannot start the fork server: \(errorText(failure.error)) (errno \(failure.error))")
            for request in waiting { finish(request.ticket, .failure(error)) }
            return nil
        }
        let server = ForkServer(process: process, socket: socket)
        self.server = server
        add(socket, Source.server)
        return server
    }

    private func readServer() {
        // It never sends anything, so a readable socket means that it is gone.
        var byte: UInt8 = 0
        guard let server, recv(server.socket, &byte, 1, Int32(MSG_DONTWAIT)) >= 0 || errno != EAGAIN else {
            return
        }
        stopServer()
    }

    /// Its supervisors exit by themselves, and their control sockets close.
    private func stopServer() {
        guard let server else { return }
        self.server = nil
        gaia_fork_server_stop(server.socket)
        waitForExit(server.process)
    }

    private func waitForExit(_ process: Int32) {
        // It exits when its socket closes, after it has killed its descendants.
        let descriptor = gaia_pidfd_open(process)
        if descriptor >= 0 {
            var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
            while poll(&entry, 1, Self.serverExitMilliseconds) < 0 && errno == EINTR {}
            close(descriptor)
        }
        waitpid(process, nil, WNOHANG)
    }

    // MARK: Deadlines

    private var waitMilliseconds: Int32 {
        if !waiting.isEmpty { return Int32(Self.sendRetry.wholeMilliseconds) }
        guard let nextDeadline else { return -1 }
        return Int32((nextDeadline - .now).wholeMilliseconds)
    }

    private func noteDeadline(_ deadline: ContinuousClock.Instant) {
        nextDeadline = min(nextDeadline ?? deadline, deadline)
    }

    private func checkDeadlines() {
        let now = ContinuousClock.now
        guard let deadline = nextDeadline, now >= deadline else { return }
        nextDeadline = nil
        for ticket in Array(runs.keys) {
            if let action = runs[ticket]?.stages.tick(now) { carryOut(ticket, action) }
            if let run = runs[ticket], run.report == nil { noteDeadline(run.stages.deadline) }
        }
    }

    // MARK: Watched descriptors

    private func token(_ ticket: UInt64, _ source: Source) -> UInt64 { ticket << 2 | source.rawValue }

    private func add(_ descriptor: Int32, _ token: UInt64) { poller.watch(descriptor, for: .read, token: token) }
}
