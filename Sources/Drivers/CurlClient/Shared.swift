internal import CCurl
internal import Glibc
internal import Synchronization
internal import SystemThreads

/// The state that tasks share with the client's thread.
final class Shared: Sendable {
    struct Submission: Sendable {
        let id: UInt64
        let request: CurlRequest
        let hop: Hop
        let acceptedAt: MonotonicInstant
        let answer: Answer
    }

    /// How to deliver a result.
    enum Answer: Sendable {
        /// To a task that waits for the complete response.
        case whole(CheckedContinuation<Result<CurlResponse, CurlError>, Never>)
        /// To a task that reads the body piece by piece.
        case pieces(BodyStream)

        func give(_ result: Result<CurlResponse, CurlError>) {
            switch self {
            case .whole(let continuation): continuation.resume(returning: result)
            case .pieces(let stream): stream.end(result)
            }
        }

        var stream: BodyStream? {
            guard case .pieces(let stream) = self else { return nil }
            return stream
        }
    }

    /// The messages that the thread takes at once.
    struct Messages {
        var submissions: [Submission] = []
        var cancels: [UInt64] = []
        /// Paused transfers whose task has caught up.
        var resumes: [UInt64] = []
        var mustClose = false
    }

    private enum State {
        case open
        /// The thread is ending.
        case closing
        case closed
        /// The thread could not be started.
        case failed(CurlError)
    }

    private struct Inbox {
        var state = State.open
        var submissions: [Submission] = []
        var cancels: [UInt64] = []
        var resumes: [UInt64] = []
        /// Whether the thread was already woken for the messages in the inbox.
        var isWoken = false
        var outstanding = 0
        var statistics = CurlStatistics()
        var thread: pthread_t?
        var closers: [CheckedContinuation<Void, Never>] = []
    }

    private let inbox = Mutex(Inbox())
    private let ids = Atomic<UInt64>(0)
    private let maxOutstanding: Int
    /// `nil` if it could not be created; the state is then `failed`.
    private let wakeup = Wakeup()

    init(maxOutstanding: Int) {
        self.maxOutstanding = maxOutstanding
        if wakeup == nil {
            let error = CurlError(.system, "eventfd: \(String(cString: strerror(errno)))")
            inbox.withLock { $0.state = .failed(error) }
        }
    }

    var outstanding: Int { inbox.withLock { $0.outstanding } }
    var statistics: CurlStatistics {
        inbox.withLock { inbox in
            var statistics = inbox.statistics
            statistics.outstanding = inbox.outstanding
            return statistics
        }
    }

    func nextID() -> UInt64 { ids.wrappingAdd(1, ordering: .relaxed).newValue }

    // MARK: For tasks

    /// - Returns: the error if the request was refused; `nil` if the thread will answer it.
    func submit(_ submission: Submission) -> CurlError? {
        let (refusal, mustWake): (CurlError?, Bool) = inbox.withLock { inbox in
            switch inbox.state {
            case .open: break
            case .closing, .closed: return (CurlError(.closed, "the client was closed before the request"), false)
            case .failed(let error): return (error, false)
            }
            guard inbox.outstanding < maxOutstanding else {
                return (CurlError(.overloaded, "\(inbox.outstanding) requests are already running or waiting"), false)
            }
            inbox.outstanding += 1
            inbox.submissions.append(submission)
            defer { inbox.isWoken = true }
            return (nil, !inbox.isWoken)
        }
        if mustWake { wakeup?.signal() }
        return refusal
    }

    func cancel(_ id: UInt64) { write { $0.cancels.append(id) } }

    /// Continues a paused transfer.
    func resume(_ id: UInt64) { write { $0.resumes.append(id) } }

    /// Posts a message, unless the thread is ending.
    private func write(_ change: (inout Inbox) -> Void) {
        let mustWake = inbox.withLock { inbox in
            guard case .open = inbox.state else { return false }
            change(&inbox)
            defer { inbox.isWoken = true }
            return !inbox.isWoken
        }
        if mustWake { wakeup?.signal() }
    }

    func close() async {
        await withCheckedContinuation { (done: CheckedContinuation<Void, Never>) in
            let isDone = inbox.withLock { inbox in
                switch inbox.state {
                case .open:
                    inbox.state = .closing
                    inbox.closers.append(done)
                    return false
                case .closing:
                    inbox.closers.append(done)
                    return false
                case .closed, .failed: return true
                }
            }
            if isDone { done.resume() } else { wakeup?.signal() }
        }
        // The first caller joins the thread. That takes no time, because resuming the callers is the last thing that the thread
        // does.
        let thread = inbox.withLock { inbox in
            defer { inbox.thread = nil }
            return inbox.thread
        }
        if let thread { pthread_join(thread, nil) }
    }

    /// Closes a client that was deallocated. Returns whether it was still open.
    func abandon() -> Bool {
        let (wasOpen, thread): (Bool, pthread_t?) = inbox.withLock { inbox in
            defer { inbox.thread = nil }
            guard case .open = inbox.state else { return (false, inbox.thread) }
            inbox.state = .closing
            return (true, inbox.thread)
        }
        // Nobody can join it any more.
        if let thread { pthread_detach(thread) }
        if wasOpen { wakeup?.signal() }
        return wasOpen
    }

    // MARK: For the thread

    func startThread(_ configuration: CurlConfiguration) {
        guard wakeup != nil else { return }
        do {
            let thread = try SystemThread.startJoinable("curl-multi") { [self] in runThread(configuration) }
            inbox.withLock { $0.thread = thread }
        } catch {
            inbox.withLock { $0.state = .failed(CurlError(.system, "\(error)")) }
        }
    }

    /// Runs with all signals blocked. That matters for SIGPIPE: a TLS library may write to a closed socket, and with
    /// CURLOPT_NOSIGNAL libcurl does not handle the signal.
    private func runThread(_ configuration: CurlConfiguration) {
        do throws(CurlError) {
            let engine = try CurlEngine(self, configuration)
            engine.run()
            ended(.closed, CurlError(.closed, "the client was closed before the request"))
        } catch {
            ended(.failed(error), error)
        }
    }

    /// Readable when there are new messages.
    var wakeupDescriptor: Int32 { wakeup?.descriptor ?? -1 }

    func takeMessages() -> Messages {
        wakeup?.clear()
        return inbox.withLock { inbox in
            inbox.isWoken = false
            var messages = Messages()
            swap(&messages.submissions, &inbox.submissions)
            swap(&messages.cancels, &inbox.cancels)
            swap(&messages.resumes, &inbox.resumes)
            if case .closing = inbox.state { messages.mustClose = true }
            return messages
        }
    }

    /// Records answered requests and the new totals.
    func answered(_ count: Int, _ statistics: CurlStatistics) {
        inbox.withLock { inbox in
            inbox.outstanding -= count
            inbox.statistics = statistics
        }
    }

    private func ended(_ state: State, _ error: CurlError) {
        let (late, closers): ([Submission], [CheckedContinuation<Void, Never>]) = inbox.withLock { inbox in
            inbox.state = state
            inbox.outstanding -= inbox.submissions.count
            defer {
                inbox.submissions = []
                inbox.cancels = []
                inbox.resumes = []
                inbox.closers = []
            }
            return (inbox.submissions, inbox.closers)
        }
        for submission in late { submission.answer.give(.failure(error)) }
        for closer in closers { closer.resume() }
    }
}
