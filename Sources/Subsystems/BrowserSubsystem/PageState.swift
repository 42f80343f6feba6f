import Outbound

/// The state of a page, computed from the browser's events.
///
/// ```
///  empty ──frameNavigated──▶ document ──DOMContentLoaded──▶ ──load──▶ ──no request for 500 ms──▶ quiet
///    ▲                          │  ▲
///    │                          │  └── frameNavigated: the next document starts from the beginning
///    └── isNavigating: a navigation was requested, and has neither finished nor failed
/// ```
struct PageState: Sendable {
    /// Which stages of loading the current document has reached.
    struct Progress: OptionSet, Sendable, Hashable {
        let rawValue: Int
        static let content = Progress(rawValue: 1)
        static let load = Progress(rawValue: 2)
    }

    let mainFrame: String
    /// The loader id of the main frame's document; nil before the first one.
    private(set) var loader: String?
    private(set) var progress: Progress = []
    /// The number of documents that the main frame has had.
    private(set) var documents = 0
    private(set) var isNavigating = false
    /// The document of each frame. `unreachable` is the URL that could not be opened, if it is the browser's error page.
    private var shown: [String: (loader: String, unreachable: String?)] = [:]
    /// The last response for each frame. It need not have become its document.
    private var responses: [String: DocumentResponse] = [:]
    /// The Retry-After of the main frame's document. Only known if `Network` events are enabled.
    private(set) var retryAfter: Duration?
    /// When the last running request finished; nil while there are any.
    private(set) var quietSince: ContinuousClock.Instant?
    private(set) var consoleErrors: ConsoleErrors?
    /// The script contexts of frames. Only known if `Runtime` events are enabled.
    private(set) var worlds: [String: Int] = [:]
    private var requests: Set<String> = []
    /// Only known if `Network` events are enabled.
    private(set) var pending = PageRequests()
    /// The inner frames that are loading a document.
    private(set) var loadingFrames: Set<String> = []
    /// The navigations of any frame that have ended without a document. A download is one.
    private(set) var emptyNavigations = 0
    private var framesWithoutDocument: Set<String> = []

    struct DocumentResponse: Sendable, Hashable {
        let frame: String
        let loader: String
        let status: Int
        let retryAfter: Duration?
    }

    /// A page with more concurrent requests than this never counts as idle.
    static let requestsMax = 10_000
    /// Maximum number of frames to track.
    static let framesMax = 1_000

    /// - Parameter countsConsoleErrors: whether to keep console errors.
    init(mainFrame: String, countsConsoleErrors: Bool, secrets: UsedSecrets = UsedSecrets()) {
        self.mainFrame = mainFrame
        consoleErrors = countsConsoleErrors ? ConsoleErrors(secrets: secrets) : nil
    }

    mutating func apply(_ event: PageEvent, at now: ContinuousClock.Instant) {
        switch event {
        case .navigationStarted(let frame):
            if frame == mainFrame { isNavigating = true }
            guard loadingFrames.count < Self.framesMax else { return }
            if frame != mainFrame { loadingFrames.insert(frame) }
            framesWithoutDocument.insert(frame)
        case .navigationEnded(let frame):
            if frame == mainFrame { isNavigating = false }
            loadingFrames.remove(frame)
            if framesWithoutDocument.remove(frame) != nil { emptyNavigations += 1 }
        case .navigated(let frame, let loader, let unreachable):
            framesWithoutDocument.remove(frame)
            if frame == mainFrame { (shown, responses) = ([:], responses.filter { $0.key == frame }) }
            if shown.count < Self.framesMax || shown[frame] != nil { shown[frame] = (loader, unreachable) }
            guard frame == mainFrame else { return }
            self.loader = loader
            progress = []
            worlds = [:]
            documents += 1
            isNavigating = false
            // The browser sends no more events for requests of the previous document.
            requests.removeAll()
            (pending, loadingFrames, framesWithoutDocument) = (PageRequests(), [], [])
            quietSince = now
        case .lifecycle(let frame, let loader, let step):
            if frame == mainFrame, loader == self.loader { progress.insert(step) }
        case .answered(let id, let document):
            pending.answer(id, at: now)
            guard let document else { return }
            if document.frame == mainFrame { retryAfter = document.retryAfter }
            if responses.count < Self.framesMax || responses[document.frame] != nil {
                responses[document.frame] = document
            }
        case .requestStarted(let id, let start):
            if requests.count < Self.requestsMax {
                requests.insert(id)
                pending.start(id, start, at: now)
            }
            quietSince = nil
        case .requestEnded(let id):
            pending.end(id, at: now)
            if requests.remove(id) != nil, requests.isEmpty { quietSince = now }
        case .world(let frame, let id): if worlds.count < Self.framesMax || worlds[frame] != nil { worlds[frame] = id }
        case .consoleError(let text): consoleErrors?.add(text)
        }
    }

    /// The URL that could not be opened, if the frame shows the browser's error page.
    func unreachable(_ frame: String) -> String? { shown[frame]?.unreachable }

    /// The status of a frame's document. Only known if `Network` events are enabled.
    func status(_ frame: String) -> Int? {
        responses[frame].flatMap { $0.loader == shown[frame]?.loader ? $0.status : nil }
    }

    /// Whether the document meets the condition.
    func has(_ condition: VisitParameters.WaitCondition, at now: ContinuousClock.Instant) -> Bool {
        guard loader != nil else { return false }
        switch condition {
        case .domContentLoaded, .selector: return progress.contains(.content)
        case .load: return progress.contains(.load)
        case .networkIdle:
            guard progress.contains(.load), let quietSince else { return false }
            return now - quietSince >= VisitParameters.WaitCondition.idle
        }
    }
}

/// An event of a page.
enum PageEvent: Sendable, Hashable {
    case navigationStarted(frame: String)
    case navigationEnded(frame: String)
    /// A new document has started loading, or the browser's error page if the URL is unreachable.
    case navigated(frame: String, loader: String, unreachable: String? = nil)
    case lifecycle(frame: String, loader: String, PageState.Progress)
    /// The response headers have arrived.
    case answered(id: String, PageState.DocumentResponse?)
    case requestStarted(id: String, PageRequests.Start? = nil)
    case requestEnded(id: String)
    /// The script context of a frame was created.
    case world(frame: String, id: Int)
    case consoleError(String)
}
