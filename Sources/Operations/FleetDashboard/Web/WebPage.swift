import FleetStore
import FleetWeb

/// The content of a page, without the frame around it.
struct WebPage {
    let title: String
    /// The path of its entry in the menu.
    var menu = ""
    /// Seconds between refreshes; 0 if it shows the moment at which it was loaded.
    var refresh = 0
    /// The age of its oldest data, in seconds.
    var age = 0.0
    var content: HTML

    /// The keys 1, 2, 3 … open them.
    private static let entries = [
        ("/", "Overview"), ("/jobs", "Jobs"), ("/failures", "Failures"), ("/workers", "Workers"), ("/types", "Types"),
        ("/schedules", "Schedules"), ("/limits", "Limits"), ("/locks", "Locks"), ("/activity", "Activity"),
        ("/services", "Services"),
        ("/classes", "Classes"),
    ]

    /// - Parameter outcome: the result of the action that led here.
    func response(for user: DashboardUser?, status: Int = 200, outcome: String? = nil, tone: Tone = .good)
        -> PageResponse
    {
        let html: HTML = """
            <!doctype html><html lang='en'><head><meta charset='utf-8'><meta name='viewport' content='width=device-width'>
            <title>\(title) · GAIA Fleet</title><link rel='icon' href='/icon.svg?v=\(Assets.version)'>
            <link rel='stylesheet' href='/dashboard.css?v=\(Assets.version)'>
            \(if: menu == "/classes", "<link id='classroom' rel='stylesheet' href='/classroom.css?v=\(Assets.version)'>")
            <script type='module' src='/dashboard.js?v=\(Assets.version)'></script></head>
            <body>\(with: user, header)
            \(with: outcome, { "<div id='outcome' role='status'>\(HTML.notice(tone, "\($0, max: 500)"))</div>" })
            <main id='main' data-refresh='\(refresh)' data-age='\(Format.tenths(age))'>\(content)</main>
            \(with: user, Self.footer)<dialog aria-label='Action'></dialog></body></html>
            """
        return PageResponse(html.text, status: status)
    }

    private func header(_ user: DashboardUser) -> HTML {
        let entries = Self.entries.filter { Dashboard.Route(rawValue: $0.0)?.isOpen(to: user.role) == true }
        let search: HTML =
            "<form action='/jobs' role='search'><input id='find' name='key' aria-label='Find a job' placeholder='Find a job'></form>"
        return """
            <a class='skip' href='#main'>Skip to the content</a>
            <header><a class='brand' href='/'><img src='/icon.svg?v=\(Assets.version)' alt='' width='20' height='20'>GAIA Fleet</a>
            <nav>\(for: entries, { "<a href='\($0.0)'\(if: $0.0 == menu, " aria-current='page'")>\($0.1)</a>" })</nav>
            \(if: user.role != .teacher, search)
            <span id='connection' class='badge note'><noscript>Reload to update</noscript></span></header>
            """
    }

    private static func footer(_ user: DashboardUser) -> HTML {
        """
        <footer><p class='keys'\(if: user.role == .teacher, " hidden")><kbd>/</kbd> find <kbd>1</kbd>–<kbd>9</kbd> pages <kbd>j</kbd> <kbd>k</kbd> rows <kbd>r</kbd> refresh</p>
        <form method='post' action='/sign-out'><span>\(user.name, max: 100) · \(user.role.rawValue)</span><button>Sign out</button></form>
        </footer>
        """
    }
}

/// A request cannot be served. The text says what to do.
struct PageError: Error {
    let status: Int
    let text: String

    init(_ text: String, status: Int = 422) { (self.text, self.status) = (text, status) }

    var page: WebPage {
        let title = status == 404 ? "Not found" : status == 503 ? "No answer" : "That did not work"
        return WebPage(
            title: title,
            content: """
                <div class='prompt'><h1>\(title)</h1><p role='alert'>\(text, max: 2_000)</p>
                <div class='controls'><a class='button' href='/' data-close>Close</a></div></div>
                """)
    }
}

/// The files that pages load. They need no sign-in.
enum Assets {
    static let files: [String: (text: String, type: String)] = [
        "/dashboard.css": (EmbeddedText.dashboard_css, "text/css"),
        "/dashboard.js": (EmbeddedText.dashboard_js, "text/javascript"),
        "/classroom.css": (EmbeddedText.classroom_css, "text/css"),
        "/classroom.js": (EmbeddedText.classroom_js, "text/javascript"),
        "/icon.svg": (EmbeddedText.icon_svg, "image/svg+xml"),
    ]

    /// A hash of all files. It is part of their addresses, so browsers can keep them.
    static let version = String(
        files.values.map(\.text).sorted().joined().utf8.reduce(UInt64(0)) { $0 &* 131 &+ UInt64($1) }, radix: 36)
}
