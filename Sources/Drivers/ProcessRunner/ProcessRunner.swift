import CLinux
import Glibc
import Synchronization
import SystemThreads

/// # ProcessRunner
///
/// Runs programs with limits. All processes that a program starts end with its run, or when this process dies.
///
/// ```
///  run(command) ──▶ EventLoop (one thread, epoll) ──▶ fork server ──▶ supervisor ──▶ program
///                      ▲       ▲                                         │            │
///                      │       └───── control socket: commands, report ──┘            │
///  CapturedOutput ◀────┴────────────────── standard output and error ─────────────────┘
/// ```
///
/// `ForkServer.h` explains how the supervisor finds every process that a program starts.
package final class ProcessRunner: Sendable {
    private let inbox = Inbox<Message>()
    private let ended = OneShot<Void>()
    private let tickets = Atomic<UInt64>(0)

    /// - Parameters:
    ///   - watch: the longest interval between checks of a run's memory and number of processes. Young runs are checked more often.
    ///   - runsParent: where each run has its ``RunDirectory``. If this process is killed, the fork server removes them.
    package init(watch: Duration = .milliseconds(100), runsParent: String? = nil) {
        do {
            try SystemThread.start("gaia-processes") { [inbox, ended] in
                EventLoop(inbox, watch: watch, runsParent: runsParent).run()
                ended.set(())
            }
        } catch {
            preconditionFailure("cannot run programs: \(error)")
        }
    }

    deinit { inbox.post(.close) }

    /// Runs a program and waits until it and everything that it started have ended. If the task is cancelled, all processes get
    /// SIGTERM, and SIGKILL after the grace period; the run then returns with ``ProcessEnd/Cause/cancelled``.
    ///
    /// - Throws: ``ProcessError``, or the error of an output stream.
    package func run(_ command: ProcessCommand) async throws -> ProcessEnd {
        let ticket = tickets.add(1, ordering: .relaxed).newValue
        let end = Promise()
        send(.start(ticket, command, end))
        return try await withTaskCancellationHandler {
            async let output = pump(command.output, ticket, .output)
            async let error = pump(command.error, ticket, .error)
            let result = await end.waitUncancelled()
            let errors = await (output, error)
            if let error = errors.0 ?? errors.1 { throw error }
            return try result.get()
        } onCancel: {
            send(.stop(ticket, .cancelled))
        }
    }

    /// Kills all runs, and returns when the fork server and its thread have ended. Later runs fail.
    package func close() async {
        send(.close)
        await ended.waitUncancelled()
    }

    /// The process id of the fork server; nil if there is none. For tests.
    package func forkServerProcessID() async -> Int32? {
        await withCheckedContinuation { send(.identify($0)) }
    }

    private func send(_ message: Message) {
        if !inbox.post(message) { message.refuse() }
    }

    /// Passes on what arrives from a pipe, piece by piece. Returns nil, or the error that stopped it.
    private func pump(_ plan: OutputPlan, _ ticket: UInt64, _ pipe: OutputPipe) async -> (any Error)? {
        guard case .stream(let handler) = plan else { return nil }
        do {
            while let piece = await withCheckedContinuation({ send(.pull(ticket, pipe, $0)) }) {
                try await handler(piece)
            }
            return nil
        } catch {
            // Discard the rest: a process that cannot write cannot end either.
            send(.discard(ticket, pipe))
            send(.stop(ticket, .cancelled))
            return error
        }
    }
}

/// Standard output or standard error.
enum OutputPipe: Sendable {
    case output, error
}

/// A request to the event loop.
enum Message: Sendable {
    case start(UInt64, ProcessCommand, Promise)
    case stop(UInt64, ProcessEnd.Cause)
    /// Returns the next piece of a stream, or nil at its end.
    case pull(UInt64, OutputPipe, CheckedContinuation<[UInt8]?, Never>)
    case discard(UInt64, OutputPipe)
    case identify(CheckedContinuation<Int32?, Never>)
    case close

    /// Answers a message after the event loop has ended.
    func refuse() {
        switch self {
        case .start(_, _, let end):
            end.set(.failure(ProcessError(.closed, "the worker is stopping and starts no more programs")))
        case .pull(_, _, let continuation): continuation.resume(returning: nil)
        case .identify(let continuation): continuation.resume(returning: nil)
        case .stop, .discard, .close: break
        }
    }
}

/// The result of a run, for the task that waits for it.
typealias Promise = OneShot<Result<ProcessEnd, ProcessError>>

/// The system's message for an errno.
func errorText(_ code: Int32) -> String { String(cString: strerror(code)) }
