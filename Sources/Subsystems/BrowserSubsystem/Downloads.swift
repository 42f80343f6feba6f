import BrowserPool
import DevTools
import FleetModel
import Synchronization

/// Tracks the downloads of a page.
final class DownloadWatch: Sendable {
    struct File: Sendable, Hashable {
        /// The browser's id of the download, which is also its file name.
        let id: String
        /// The name that the page suggests. Not trusted, and never used as a path.
        let name: String
        let url: String
    }

    private struct State {
        var files: [File] = []
        var ended: Set<String> = []
        var failed: Set<String> = []
        /// Set if a download exceeded a limit.
        var excess: JobFailure?
    }

    /// The limits on downloads. The browser writes files while receiving them, so a download above a limit is cancelled at once.
    struct Limits: Sendable {
        var files: Int
        var fileBytes: Int
    }

    private let state = Mutex(State())
    private let watch: PageWatch
    private let subscription = Mutex<EventSubscription?>(nil)

    private let limits: Limits
    private let cancel: @Sendable (String) -> Void

    private static let filesMax = 1_000

    init(_ tab: BrowserTab, _ watch: PageWatch, _ limits: Limits) {
        self.watch = watch
        self.limits = limits
        cancel = { [browser = tab.browser, context = tab.contextID] id in
            browser.post("Browser.cancelDownload", ["guid": id, "browserContextId": context])
        }
        let methods = [Browser.DownloadWillBegin.method, Browser.DownloadProgress.method]
        let subscription = tab.browser.observe(methods) { [weak self] message in self?.take(message) }
        self.subscription.withLock { $0 = subscription }
    }

    func end() { subscription.withLock { $0.take() }?.cancel() }

    var count: Int { state.withLock { $0.files.count } }

    private func take(_ message: DevToolsEventMessage) {
        // An event that cannot be decoded is ignored.
        switch message.method {
        case Browser.DownloadWillBegin.method:
            if let event = try? message.decode(Browser.DownloadWillBegin.self) { begin(event) }
        default: if let event = try? message.decode(Browser.DownloadProgress.self) { progress(event) }
        }
    }

    private func begin(_ event: Browser.DownloadWillBegin) {
        // The browser reports the downloads of all its tabs.
        guard watch.page.frames.contains(event.frameId) else { return }
        let isTaken = state.withLock { state in
            if state.files.count >= limits.files {
                state.excess = JobFailure(
                    .permanent, code: "browser.too-many-downloads",
                    message: "the page downloaded more than \(limits.files) files")
            }
            guard state.files.count < Self.filesMax else { return false }
            state.files.append(
                File(
                    id: event.guid, name: watch.mask.prefix(200, of: event.suggestedFilename),
                    url: watch.mask.prefix(2_000, of: event.url)))
            return state.files.count <= limits.files
        }
        if !isTaken { cancel(event.guid) }
        watch.nudge()
    }

    private func progress(_ event: Browser.DownloadProgress) {
        if event.receivedBytes > Double(limits.fileBytes) {
            let isOurs = state.withLock { state in
                guard let file = state.files.first(where: { $0.id == event.guid }) else { return false }
                state.excess = JobFailure(
                    .permanent, code: "browser.download-too-large",
                    message: "the download '\(file.name)' is larger than \(limits.fileBytes) bytes")
                return true
            }
            if isOurs { cancel(event.guid) }
        }
        guard event.state != "inProgress" else { return }
        state.withLock { state in
            guard state.files.contains(where: { $0.id == event.guid }) else { return }
            state.ended.insert(event.guid)
            if event.state != "completed" { state.failed.insert(event.guid) }
        }
        watch.nudge()
    }

    /// How long to wait for a download to start after a click. The page may have prevented it.
    private static let beginLimit = Duration.seconds(10)

    /// Waits until all expected downloads have started, or the time limit for this has passed.
    func waitForStart(_ deadline: Deadline) async throws {
        let expected = watch.page.filesExpected
        if expected == 0 { return }
        // Leave some time before the deadline, so that a missing download does not fail the job.
        let limit = min(ContinuousClock.now + Self.beginLimit, deadline.instant - .milliseconds(500))
        try await watch.wait(until: deadline, for: "a download has not started", needsPage: false) { _ in
            count >= expected || ContinuousClock.now >= limit ? .reached : .notBefore(limit)
        }
    }

    /// Waits until all started downloads have finished.
    func waitForEnd(_ deadline: Deadline) async throws -> [File] {
        try await watch.wait(until: deadline, for: "a download is still running", needsPage: false) { _ in
            state.withLock { state in
                state.excess != nil || state.files.allSatisfy { state.ended.contains($0.id) } ? .reached : .notYet
            }
        }
        let (files, failed, excess) = state.withLock { ($0.files, $0.failed, $0.excess) }
        if let excess { throw excess }
        if let file = files.first(where: { failed.contains($0.id) }) {
            throw JobFailure(
                .transient, code: "browser.download", message: "the download of '\(file.name)' was interrupted")
        }
        return files
    }
}
