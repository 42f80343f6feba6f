/// The running requests of a document that an action can have started.
struct PageRequests: Sendable {
    enum Kind: Sendable, Hashable {
        /// Its response can start a request that sends something. But a page can also wait for news with it, for ever.
        case reading
        /// The server has all of it when the response begins.
        case sending
        /// The same, but it can take long, and the next piece of the file can follow.
        case sendingFile
    }

    struct Start: Sendable, Hashable {
        let kind: Kind
        /// The URL without its query.
        let target: String
    }

    struct Request: Sendable {
        let start: Start
        /// When the page began to ask. A long poll keeps the time of its first request.
        let since: ContinuousClock.Instant
    }

    private(set) var running: [String: Request] = [:]
    private(set) var lastResponse: ContinuousClock.Instant?
    /// When a request with a file was last answered.
    private(set) var lastFileResponse: ContinuousClock.Instant?
    /// The last request that has waited long for its response, and when that came.
    private var lastPoll: (request: Request, end: ContinuousClock.Instant)?

    /// A response can start the next request, or a download, within this time.
    static let followUpTime = Duration.milliseconds(150)
    private static let pollTimeMin = Duration.seconds(1)

    /// - Parameter start: nil for a request that does not count. A redirect keeps the id, and can turn a request into such a one.
    mutating func start(_ id: String, _ start: Start?, at now: ContinuousClock.Instant) {
        guard let start else { return end(id, at: now) }
        var since = running[id]?.since ?? now
        if let (poll, end) = lastPoll, poll.start == start, now - end < Self.followUpTime {
            (since, lastPoll) = (poll.since, nil)
        }
        running[id] = Request(start: start, since: since)
    }

    /// A page need not read the body of a response, and the request then never ends.
    mutating func answer(_ id: String, at now: ContinuousClock.Instant) {
        if running[id]?.start.kind != .reading { end(id, at: now) }
    }

    mutating func end(_ id: String, at now: ContinuousClock.Instant) {
        guard let request = running.removeValue(forKey: id) else { return }
        lastResponse = now
        if request.start.kind == .sendingFile { lastFileResponse = now }
        if now - request.since >= Self.pollTimeMin { lastPoll = (request, now) }
    }
}

extension PageRequests.Start {
    /// Nil for what a page loads to show it, such as an image.
    init?(_ request: Network.Request, type: String?) {
        let isReading = ["GET", "HEAD"].contains(request.method)
        guard ["XHR", "Fetch", "Ping"].contains(type) || type == "Document" && !isReading else { return nil }
        let content = request.headers.first { $0.key.lowercased() == "content-type" }?.value.lowercased() ?? ""
        let isFile =
            request.hasPostData == true && !["json", "urlencoded", "text/plain;"].contains { content.contains($0) }
        // Nobody waits for the response to a beacon, so a server need not send one.
        kind = isReading || type == "Ping" ? .reading : isFile ? .sendingFile : .sending
        target = String(request.url.prefix(2_000).prefix { $0 != "?" })
    }
}

/// The actions in a document whose effects the job has not waited for yet.
struct UnfinishedActions: Sendable {
    /// See ``PageState/documents``.
    let documents: Int
    let begin: ContinuousClock.Instant
    /// When the last one has ended.
    var end: ContinuousClock.Instant
    /// Where the last one has run.
    var frame: OpenPage.Frame
    /// When the last step `wait` has ended. The script then had what it wanted to read, so earlier requests count only if they send.
    var lastWait: ContinuousClock.Instant?
}

extension OpenPage {
    /// Waits for the requests that actions have started, and for those that follow from them.
    ///
    /// A page that polls is never quiet. So each round waits only for the requests that run at one moment. The second round gets
    /// those that follow a slow response, and further rounds get the pieces of a file.
    ///
    /// - Parameters:
    ///   - whole: the job's deadline, which applies to files.
    ///   - isOver: whether to stop early.
    func waitForRequests(of actions: UnfinishedActions, whole: Deadline, isOver: () -> Bool) async throws {
        var abandoned: Set<String> = []
        var deadline = self.deadline
        func running(_ state: PageState) -> [String: PageRequests.Kind] {
            guard state.documents == actions.documents, !isOver() else { return [:] }
            return state.pending.running.filter { id, request in
                let begin = request.start.kind == .reading ? actions.lastWait ?? actions.begin : actions.begin
                return request.since >= begin && !abandoned.contains(id)
            }.mapValues(\.start.kind)
        }
        for round in 1... {
            let begin = ContinuousClock.now
            let isQuiet = try await watch.wait(atMost: deadline.half(atMost: .seconds(2)), within: deadline) { state in
                if state.documents != actions.documents || isOver() { return .reached }
                guard running(state).isEmpty else { return .notYet }
                let last = max(actions.end, state.pending.lastResponse ?? actions.end)
                return PageWatch.pause(until: last + PageRequests.followUpTime)(state)
            }
            if isQuiet || use.options.ignore?.contains(.openRequests) == true { return }
            let frozen = running(watch.page)
            let sendsFile =
                frozen.values.contains(.sendingFile) || watch.page.pending.lastFileResponse.map { $0 > begin } == true
            if sendsFile { deadline = whole }
            func open(_ state: PageState) -> [String: PageRequests.Kind] {
                running(state).filter { frozen[$0.key] != nil }
            }
            let words =
                "the page is still sending a request; raise 'timeout_ms'. If the page waits for news with it, "
                + "add open_requests to 'page.ignore'"
            try await watch.wait(until: deadline, for: words) { state in
                open(state).values.allSatisfy { $0 == .reading } ? .reached : .notYet
            }
            if round >= 2, !sendsFile { return }
            try await watch.wait(atMost: deadline.half(atMost: .seconds(10)), within: deadline) { state in
                open(state).isEmpty ? .reached : .notYet
            }
            abandoned.formUnion(open(watch.page).keys)
        }
    }
}
