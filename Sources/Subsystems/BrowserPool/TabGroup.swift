import DevTools
import EgressProxy
import Synchronization
import SystemThreads

/// What the pages of one lease share: a browser context, its listener, and the record of what they have done.
///
/// The `note…` methods run on the connection's event loop.
final class TabGroup: Sendable {
    struct State {
        var activity = TabActivity()
        var acceptsDialogs = true
        /// The frames of all its pages. The browser names only the frame of a download.
        var frames: Set<String> = []
        /// Set while the job waits for a download.
        var downloadBytesMax: Int64?
        /// Set while the job waits for a new tab.
        var wantedPopup: OneShot<BrowserTab>?
        var onActivity: (@Sendable () -> Void)?
        var observers: [EventSubscription] = []
    }

    let contextID: String
    let userAgent: String
    let listener: EgressListener
    let metrics: BrowserMetrics
    let onCrash: @Sendable () -> Void
    private let browser: DevToolsSession
    private let state = Mutex(State())

    /// Far more than jobs report, because they must find a whole secret to mask it.
    private static let textCharactersMax = 10_000
    private static let framesMax = 100_000

    init(
        _ browser: DevToolsSession, contextID: String, userAgent: String, listener: EgressListener,
        metrics: BrowserMetrics, onCrash: @escaping @Sendable () -> Void
    ) {
        (self.browser, self.contextID, self.userAgent) = (browser, contextID, userAgent)
        (self.listener, self.metrics, self.onCrash) = (listener, metrics, onCrash)
    }

    var activity: TabActivity { state.withLock { $0.activity } }

    /// Changes the state, and wakes the job.
    @discardableResult
    func change<Value: Sendable>(_ body: (inout State) -> Value) -> Value {
        let (value, onActivity) = state.withLock { (body(&$0), $0.onActivity) }
        onActivity?()
        return value
    }

    /// Stops answering events, and closes the connections.
    func detach() {
        let observers = change { state in
            (state.onActivity, state.wantedPopup) = (nil, nil)
            return exchange(&state.observers, with: [])
        }
        for observer in observers { observer.cancel() }
        listener.close()
    }

    func noteFrame(_ id: String) {
        state.withLock { if $0.frames.count < Self.framesMax { $0.frames.insert(id) } }
    }

    /// - Returns: whether to accept the dialog.
    func noteDialog(_ opening: Page.JavaScriptDialogOpening?) -> Bool {
        metrics.dialog()
        return change { state in
            state.activity.dialogCount += 1
            guard let opening else { return state.acceptsDialogs }
            let dialog = TabDialog(type: opening.type, message: String(opening.message.prefix(Self.textCharactersMax)))
            if state.activity.dialogs.count < TabActivity.dialogsMax { state.activity.dialogs.append(dialog) }
            if !state.acceptsDialogs, ["confirm", "prompt"].contains(dialog.type) {
                state.activity.dismissedQuestions.append(dialog)
            }
            return state.acceptsDialogs || dialog.type == "beforeunload"
        }
    }

    /// Passes a new tab to the job if it waits for one. Otherwise closes it.
    func notePopup(_ popup: BrowserTab) {
        let isWanted = change { state in
            guard let wanted = state.wantedPopup.take() else {
                state.activity.popupCount += 1
                return false
            }
            wanted.set(popup)
            return true
        }
        if isWanted { return }
        metrics.popup()
        popup.closePopup()
    }

    // MARK: Downloads

    /// Ignores the downloads of other leases.
    func note(_ event: Browser.DownloadWillBegin) {
        guard state.withLock({ $0.frames.contains(event.frameId) }) else { return }
        let name = String(event.suggestedFilename.prefix(Self.textCharactersMax))
        let isAllowed = change { state in
            guard state.downloadBytesMax != nil, state.activity.download == nil else {
                state.activity.deniedDownloads.append(name)
                return false
            }
            state.activity.download = TabDownload(id: event.guid, name: name)
            return true
        }
        // While one download is allowed, the browser would save all others too.
        if !isAllowed { cancelDownload(event.guid) }
    }

    func note(_ event: Browser.DownloadProgress) {
        guard state.withLock({ $0.activity.download?.id == event.guid }) else { return }
        let isTooLarge = change { state in
            guard var download = state.activity.download, download.phase == .running else { return false }
            download.bytes = Int64(exactly: event.receivedBytes) ?? .max
            if max(event.receivedBytes, event.totalBytes) > Double(state.downloadBytesMax ?? 0) {
                download.phase = .tooLarge
            } else if event.state != "inProgress" {
                download.phase = event.state == "completed" ? .complete : .interrupted
            }
            state.activity.download = download
            return download.phase == .tooLarge
        }
        if isTooLarge { cancelDownload(event.guid) }
    }

    private func cancelDownload(_ id: String) {
        browser.post("Browser.cancelDownload", ["guid": id, "browserContextId": contextID])
    }
}
