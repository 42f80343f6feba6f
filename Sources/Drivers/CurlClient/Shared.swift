internal import PortableC
internal import Synchronization
internal import SystemThreads

/// The state that tasks share with the client's thread.
final class Shared: Sendable {
    struct Submission: Sendable {
        let id: UInt64
        let hop: CurlHop
        let acceptedAt: MonotonicInstant
        /// Whether the task reads the body piece by piece. Otherwise its stream has only an end.
        let isStreamed: Bool
        let stream: BodyStream
        let upload: UploadStream?
    }

    enum Message: Sendable {
        case submit(Submission)
        /// The task of a paused transfer has caught up.
        case resume(UInt64)
        /// A paused upload has its next piece.
        case resumeUpload(UInt64)
        case cancel(UInt64)
        case close
    }

    private struct State {
        /// Why no more requests are taken: the client is closing, or its thread could not be started.
        var refusal: CurlError?
        var statistics = CurlStatistics()
        var thread: SystemThread.Joinable?
    }

    private static let closed = CurlError(.closed, "the client was closed before the request")

    /// `nil` if there was no free file descriptor.
    private let inbox: Inbox<Message>? = Wakeup().map { Inbox($0) }
    private let state = Mutex(State())
    private let ended = OneShot<Void>()
    private let ids = Atomic<UInt64>(0)
    private let maxOutstanding: Int

    /// Starts the thread.
    init(_ configuration: CurlConfiguration, maxOutstanding: Int) {
        self.maxOutstanding = maxOutstanding
        guard let inbox else {
            end(CurlError(.system, "cannot open a descriptor: \(String(cString: strerror(errno)))"))
            return
        }
        do {
            let thread = try SystemThread.startJoinable("curl-multi") { [self] in runThread(configuration, inbox) }
            state.withLock { $0.thread = thread }
        } catch {
            end(CurlError(.system, "\(error)"))
        }
    }

    var statistics: CurlStatistics { state.withLock { $0.statistics } }

    // MARK: For tasks

    /// Checks a request and passes it to the thread. Unless this throws, the stream of the submission will end.
    func submit(_ request: CurlRequest, isStreamed: Bool) throws(CurlError) -> Submission {
        let hop = try CurlHop(request)
        guard request.upload == nil || (isStreamed && request.followRedirects == 0 && request.body == nil) else {
            throw CurlError(.badRequest, "an upload needs perform(_:receiving:), no redirects and no other body")
        }
        guard !Task.isCancelled else {
            throw CurlError(.cancelled, "\(hop.url.origin): the task was cancelled before the request")
        }
        if let refusal = admit() { throw refusal }
        let id = ids.wrappingAdd(1, ordering: .relaxed).newValue
        let stream = BodyStream(window: request.receiveWindow) { [inbox] in _ = inbox?.post(.resume(id)) }
        let upload = request.upload.map { UploadStream($0) { [inbox] in _ = inbox?.post(.resumeUpload(id)) } }
        let submission = Submission(
            id: id, hop: hop, acceptedAt: .now, isStreamed: isStreamed, stream: stream, upload: upload)
        if inbox?.post(.submit(submission)) != true { refuse(submission) }
        return submission
    }

    /// - Returns: nil if another request now counts as outstanding, otherwise the reason.
    private func admit() -> CurlError? {
        state.withLock { state -> CurlError? in
            if let refusal = state.refusal { return refusal }
            guard state.statistics.outstanding < maxOutstanding else {
                return CurlError(.overloaded, "\(state.statistics.outstanding) requests are already running or waiting")
            }
            state.statistics.outstanding += 1
            return nil
        }
    }

    /// Answers a request that came too late for the thread.
    private func refuse(_ submission: Submission) {
        let refusal = state.withLock { state -> CurlError? in
            state.statistics.outstanding -= 1
            return state.refusal
        }
        submission.stream.end(.failure(refusal ?? Self.closed))
    }

    func cancel(_ submission: Submission) { _ = inbox?.post(.cancel(submission.id)) }

    func close() async {
        _ = beginClosing()
        await ended.waitUncancelled()
        // The first caller joins the thread. That takes no time, because resuming the callers is the last thing that the thread
        // does.
        if let thread = state.withLock({ $0.thread.take() }) { thread.join() }
    }

    /// Closes a client that was deallocated. Returns whether it was still open.
    func abandon() -> Bool {
        // Nobody can join it any more.
        if let thread = state.withLock({ $0.thread.take() }) { thread.detach() }
        return beginClosing()
    }

    /// - Returns: whether it was still open.
    private func beginClosing() -> Bool {
        let wasOpen = state.withLock { state -> Bool in
            guard state.refusal == nil else { return false }
            state.refusal = Self.closed
            return true
        }
        if wasOpen { _ = inbox?.post(.close) }
        return wasOpen
    }

    // MARK: For the thread

    /// Runs with all signals blocked. That matters for SIGPIPE: a TLS library may write to a closed socket, and with
    /// CURLOPT_NOSIGNAL libcurl does not handle the signal.
    private func runThread(_ configuration: CurlConfiguration, _ inbox: Inbox<Message>) {
        do throws(CurlError) {
            let engine = try CurlEngine(self, inbox, configuration)
            engine.run()
            end(Self.closed)
        } catch {
            end(error)
        }
    }

    /// Records answered requests and the new totals.
    func answered(_ count: Int, _ totals: CurlStatistics) {
        state.withLock { state in
            let outstanding = state.statistics.outstanding - count
            state.statistics = totals
            state.statistics.outstanding = outstanding
        }
    }

    private func end(_ refusal: CurlError) {
        state.withLock { $0.refusal = refusal }
        for case .submit(let submission) in inbox?.close() ?? [] { refuse(submission) }
        ended.set(())
    }
}
