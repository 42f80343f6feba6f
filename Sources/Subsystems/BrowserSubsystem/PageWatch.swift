import CurlClient
import DevTools
import FleetModel
import Outbound
import Synchronization

/// Keeps the ``PageState`` of a page up to date from its events, and lets the job's task wait for a state.
final class PageWatch: Sendable {
    private let session: DevToolsSession
    private let state: Mutex<PageState>
    /// Notified at each event. All pages of a job share it.
    private let changed: AsyncSignal
    private let subscription = Mutex<EventSubscription?>(nil)

    private static let methods = [
        Page.FrameNavigated.method, FrameRequestedNavigation.method, FrameStartedNavigating.method,
        FrameStoppedLoading.method, Page.LifecycleEvent.method, Network.RequestWillBeSent.method,
        Network.ResponseReceived.method, Network.LoadingFinished.method, Network.LoadingFailed.method,
        Runtime.ExceptionThrown.method,
        Runtime.ConsoleAPICalled.method, Log.EntryAdded.method, ExecutionContextCreated.method,
    ]

    /// Starts to observe events. Enable the DevTools domains afterwards.
    init(_ session: DevToolsSession, _ page: PageState, changed: AsyncSignal) {
        self.session = session
        self.changed = changed
        state = Mutex(page)
        // Weak, because the connection keeps this closure until the subscription is cancelled.
        let subscription = session.observe(Self.methods) { [weak self] message in self?.take(message) }
        self.subscription.withLock { $0 = subscription }
    }

    /// Stops observing events.
    func end() { subscription.withLock { $0.take() }?.cancel() }

    var page: PageState { state.withLock { $0 } }

    private func take(_ message: DevToolsEventMessage) {
        // An event that cannot be decoded is ignored. A task that waits for it times out.
        guard let event = try? PageEvent(message) else { return }
        state.withLock { $0.apply(event, at: message.instant) }
        changed.notify()
    }

    /// Whether to continue waiting.
    enum Verdict {
        case reached
        case notYet
        /// Check again at this time, or at the next event.
        case notBefore(ContinuousClock.Instant)
    }

    /// Waits until `judge` returns `.reached`.
    ///
    /// - Parameter words: what is missing, for the error message.
    /// - Throws: `browser.timeout`; `DevToolsError` if the page is lost; `CancellationError`.
    func wait(
        until deadline: Deadline, for words: @autoclosure () -> String, _ judge: (PageState) throws -> Verdict
    ) async throws {
        while true {
            let instant: ContinuousClock.Instant
            switch try judge(page) {
            case .reached: return
            case .notYet: instant = deadline.instant
            case .notBefore(let wanted): instant = min(wanted, deadline.instant)
            }
            if deadline.isOver { throw deadline.timeout(words()) }
            let loss = await waitForChange(until: instant)
            try Task.checkCancellation()
            if let loss { throw loss }
        }
    }

    /// Waits until `judge` returns `.reached`, but only until `limit`, and only while the deadline is not near.
    ///
    /// - Returns: whether it was reached.
    @discardableResult
    func wait(atMost limit: Duration, within deadline: Deadline, _ judge: (PageState) -> Verdict) async throws -> Bool {
        let end = min(.now + limit, deadline.instant - .milliseconds(100))
        var isReached = false
        try await wait(until: deadline, for: "the page is busy") { page in
            var next = end
            switch judge(page) {
            case .reached: isReached = true
            case .notYet: break
            case .notBefore(let wanted): next = min(wanted, end)
            }
            return isReached || end <= .now ? .reached : .notBefore(next)
        }
        return isReached
    }

    /// A condition for ``wait(until:for:_:)`` that is met at an instant, no matter what happens in the page.
    static func pause(until instant: ContinuousClock.Instant) -> (PageState) -> Verdict {
        { _ in instant <= .now ? .reached : .notBefore(instant) }
    }

    /// Returns at the next event, at the instant, or if the task is cancelled. If the page is lost first, returns the reason.
    private func waitForChange(until instant: ContinuousClock.Instant) async -> DevToolsError? {
        await withTaskGroup(of: DevToolsError?.self) { group in
            group.addTask { [session] in await session.waitUntilLost() }
            group.addTask { [changed] in
                await changed.wait(atMost: instant - .now)
                return nil
            }
            defer { group.cancelAll() }
            return await group.next() ?? nil
        }
    }
}

extension PageEvent {
    /// Nil for events that do not matter.
    init?(_ message: DevToolsEventMessage) throws {
        switch message.method {
        case Page.FrameNavigated.method:
            let frame = try message.decode(Page.FrameNavigated.self).frame
            self = .navigated(frame: frame.id, loader: frame.loaderId, unreachable: frame.unreachableUrl)
        case FrameRequestedNavigation.method:
            let event = try message.decode(FrameRequestedNavigation.self)
            // Navigations for new windows and downloads do not change this page.
            guard event.disposition == "currentTab" else { return nil }
            self = .navigationStarted(frame: event.frameId)
        case FrameStartedNavigating.method:
            let event = try message.decode(FrameStartedNavigating.self)
            guard event.navigationType != "sameDocument", event.navigationType != "historySameDocument" else {
                return nil
            }
            self = .navigationStarted(frame: event.frameId)
        case FrameStoppedLoading.method:
            self = .navigationEnded(frame: try message.decode(FrameStoppedLoading.self).frameId)
        case Page.LifecycleEvent.method:
            let event = try message.decode(Page.LifecycleEvent.self)
            let step: PageState.Progress
            switch event.name {
            case "DOMContentLoaded": step = .content
            case "load": step = .load
            default: return nil
            }
            self = .lifecycle(frame: event.frameId, loader: event.loaderId, step)
        case Network.RequestWillBeSent.method:
            let event = try message.decode(Network.RequestWillBeSent.self)
            // These can stay open until the page is closed.
            guard event.type != "EventSource", event.type != "WebSocket" else { return nil }
            self = .requestStarted(
                id: event.requestId, event.request.flatMap { PageRequests.Start($0, type: event.type) })
        case Network.ResponseReceived.method:
            let event = try message.decode(Network.ResponseReceived.self)
            let document = event.frameId.flatMap { frame in
                event.type != "Document"
                    ? nil
                    : PageState.DocumentResponse(
                        frame: frame, loader: event.loaderId, status: event.response.status,
                        retryAfter: event.response.retryAfter)
            }
            self = .answered(id: event.requestId, document)
        case Network.LoadingFinished.method:
            self = .requestEnded(id: try message.decode(Network.LoadingFinished.self).requestId)
        case Network.LoadingFailed.method:
            self = .requestEnded(id: try message.decode(Network.LoadingFailed.self).requestId)
        case ExecutionContextCreated.method:
            let context = try message.decode(ExecutionContextCreated.self).context
            guard let details = context.auxData, details.isDefault == true, let frame = details.frameId else {
                return nil
            }
            self = .world(frame: frame, id: context.id)
        case Runtime.ExceptionThrown.method:
            self = .consoleError(try message.decode(Runtime.ExceptionThrown.self).exceptionDetails.message)
        case Runtime.ConsoleAPICalled.method:
            let event = try message.decode(Runtime.ConsoleAPICalled.self)
            guard event.type == "error" || event.type == "assert" else { return nil }
            self = .consoleError(event.args.map { $0.text ?? "…" }.joined(separator: " "))
        case Log.EntryAdded.method:
            let entry = try message.decode(Log.EntryAdded.self).entry
            guard entry.level == "error" else { return nil }
            self = .consoleError(entry.text + (entry.url.map { " (\($0))" } ?? ""))
        default: return nil
        }
    }
}

extension Network.Response {
    fileprivate var retryAfter: Duration? {
        CurlResponse(status: 0, headers: headers.map { ($0, $1) }).requestedPause
    }
}
