import Synchronization

/// Decides which requests get the job's headers: those that the job or a document of its origins has started, and that have only
/// been at these origins.
///
/// The browser does not report who started an intercepted request. That does not matter until the tab requests a document of another
/// origin. From then on, each request must prove where it comes from.
final class TrustedRequests: Sendable {
    private struct State {
        /// The requests that were admitted.
        var ids: Set<String> = []
        /// The frames whose last request for a document was admitted.
        var frames: Set<String> = []
        var hasForeignDocument = false
    }

    /// Beyond this number all are forgotten. A redirect of a forgotten request gets no headers.
    private static let countMax = 100_000

    private let origins: Set<String>
    private let urls: Set<String>
    private let state = Mutex(State())

    /// - Parameter urls: the URLs that the job opens.
    init(urls: [String]) {
        origins = Set(urls.compactMap(PageURL.origin))
        self.urls = Set(urls.compactMap(PageURL.comparable))
    }

    /// Whether the request gets the job's headers. Call it once for each request and each redirect.
    func admit(_ stopped: RequestStopped) -> Bool {
        state.withLock { state in
            let hasOwnTarget = isOwn(stopped.request.url)
            let hasOwnSource: Bool
            if let previous = stopped.redirectedRequestId {
                hasOwnSource = state.ids.remove(previous) != nil
            } else {
                hasOwnSource = !state.hasForeignDocument || provesOwnSource(stopped, frames: state.frames)
            }
            let isAdmitted = hasOwnTarget && hasOwnSource
            if state.ids.count == Self.countMax { state.ids = [] }
            if state.frames.count == Self.countMax { state.frames = [] }
            if isAdmitted { state.ids.insert(stopped.requestId) }
            if stopped.resourceType == "Document" {
                if !hasOwnTarget { state.hasForeignDocument = true }
                let frame = stopped.frameId ?? ""
                if isAdmitted { state.frames.insert(frame) } else { state.frames.remove(frame) }
            }
            return isAdmitted
        }
    }

    private func provesOwnSource(_ stopped: RequestStopped, frames: Set<String>) -> Bool {
        let request = stopped.request
        // Any page can hide its referrer. So without one, only the job's own navigations are admitted.
        guard let referrer = request.header("referer"), !referrer.isEmpty else {
            return stopped.resourceType == "Document" && request.method == "GET"
                && urls.contains(PageURL.comparable(request.url) ?? "")
        }
        // With <base> or an import map, a page can choose the referrer of a module. It cannot choose the header Origin.
        if let origin = request.header("origin"), !isOwn(origin) { return false }
        // A page can load our style sheet, and give it the URL of an image in a variable. The referrer is then the style sheet.
        if stopped.resourceType == "Image", !frames.contains(stopped.frameId ?? "") { return false }
        return isOwn(referrer)
    }

    private func isOwn(_ url: String) -> Bool { origins.contains(PageURL.origin(url) ?? "") }
}
