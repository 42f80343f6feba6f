import DevTools
import FeatureTestKit
import FleetModel
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

/// Getting and putting files is tested from outside, in Tests/Product/test_files.py.
@Suite("Files in a browser", .wholeProduct, .timeLimit(.minutes(30)))
struct ServingTests {
    private static let script = "localStorage.ran = 1"
    /// One pixel.
    private static let image = Data(
        base64Encoded:
            "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==")
    private static let hostileName = "a\r\nSet-Cookie: b=c\r\n\r\n\"; filename='x.html\\\u{202E}<img src=x>é"
    private static let downloads = [
        "page.html": "<!doctype html><script>\(script)</script>", "page.png": "<html><script>\(script)</script>",
        "picture.svg": "<svg xmlns='http://www.w3.org/2000/svg'><script>\(script)</script></svg>",
        "page.xml": "<?xml version='1.0'?><script xmlns='http://www.w3.org/1999/xhtml'>\(script)</script>",
        "paper.pdf": "%PDF-1.4\n1 0 obj<</Type/Catalog/OpenAction<</S/JavaScript/JS(app.alert(1))>>>>endobj",
        "code.js": script, hostileName: "<script>\(script)</script>",
    ]
    /// It begins like an image, and is a valid script too.
    private static let polyglot = (name: "both.js", text: "GIF89a=1;\(script);//<script>\(script)</script>")

    private static func address(_ name: String) -> String { "/v1/files/" + "data:\(name)".percentEncoded }

    /// A `gaia web` whose root has the files above, and the job `shop/k`, which names some of them.
    private func use(_ body: (HTTPFleet) async throws -> Void) async throws {
        let root = FileManager.default.temporaryDirectory.appending(path: "gaia-files-\(UUID())")
        try FileManager.default.createDirectory(at: root.appending(path: "folder"), withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(at: root) }
        for (name, text) in Self.downloads.merging([Self.polyglot.name: Self.polyglot.text], uniquingKeysWith: { $1 }) {
            try #require(FileManager.default.createFile(atPath: "\(root.path)/\(name)", contents: Data(text.utf8)))
        }
        try #require(Self.image).write(to: root.appending(path: "shot"))
        let settings = ["GAIA_FILE_ROOTS": "data=\(root.path),absent=\(root.path)/absent"]
        try await HTTPFleet.use(workers: 0, pulled: ["shop"], settings: settings) { web in
            let names = ["shot", "page.png", Self.hostileName, "folder", "gone", "image/png;base64,AAAA"]
            let paths = names.map { "data:\($0)" } + ["absent:a", "mailto:ada"]
            let payload = JSONValue.object(["files": .array(paths.map { .string($0) })]).text()
            let answer = try await web.post(
                #"{"type": "shop.a.v1", "key": "k", "delay_ms": 3600000, "payload": \#(payload)}"#)
            try #require(answer.status == 202, "\(answer)")
            try await body(web)
        }
    }

    @Test("No file runs as a page, a script or a worker of our origin")
    func nothingRuns() async throws {
        try await use { web in
            try await Visitor.use(web.url) { visitor in
                for name in Array(Self.downloads.keys) + [Self.polyglot.name] {
                    let url = JSONValue.string(Self.address(name)).text()
                    // The policy of our pages allows scripts of our origin, so only the file's own headers can stop these.
                    let outcomes = try await visitor.value(
                        """
                        Promise.all([
                          fetch(\(url)).then((response) => response.status),
                          ...[
                            new Promise((onload, onerror) =>
                              document.head.append(Object.assign(document.createElement("script"), {src: \(url), onload, onerror}))),
                            import(\(url)), navigator.serviceWorker.register(\(url)),
                          ].map((attempt) => attempt.then(() => "loaded", () => "refused"))])
                        """)
                    #expect(outcomes == "200,refused,refused,refused", "\(name)")
                }
                for name in Self.downloads.keys {
                    // A navigation that becomes a download is aborted, and the page stays.
                    let navigation = try await visitor.tab.navigate(to: web.url + Self.address(name))
                    #expect(navigation.errorText == "net::ERR_ABORTED", "\(name)")
                    #expect(try await visitor.value("location.pathname") == "/", "\(name)")
                }
                _ = try await visitor.tab.navigate(to: web.url + Self.address(Self.polyglot.name))
                try await visitor.wait("document.contentType === 'image/gif'")
                #expect(try await visitor.value("window.origin") == "null")
                try await visitor.open("/", showing: "Overview")
                #expect(try await visitor.value("'ran' in localStorage") == "false")
            }
        }
    }

    @Test("A name cannot add a header or a parameter, and a cookie cannot put a file")
    func headers() async throws {
        try await use { web in
            let answer = try await web.get(Self.address(Self.hostileName))
            #expect(answer.status == 200 && answer.header("Set-Cookie") == nil)
            let disposition = try #require(answer.header("Content-Disposition"))
            #expect(
                disposition.wholeMatch(of: /attachment; filename="[\w .-]+"; filename\*=UTF-8''[\w%.-]+%C3%A9/) != nil)
            #expect(!disposition.contains("%0A") && !disposition.contains("%E2%80%AE"))
            #expect(answer.header("Cross-Origin-Resource-Policy") == "same-origin")

            let cookie = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token).cookie
            for (method, path, status) in [
                ("GET", Self.address("shot"), 200), ("PUT", Self.address("shot"), 401), ("GET", "/v1/jobs", 401),
            ] {
                let answer = try await web.http.send(
                    method, web.url + path, authorization: nil, headers: [("Cookie", cookie)])
                #expect(answer.status == status, "\(method) \(path)")
            }
        }
    }

    @Test("The page of a job shows its pictures and links its files, to those who have the grant")
    func page() async throws {
        try await use { web in
            let section = "[aria-label=Files]"
            try await Visitor.use(web.url) { visitor in
                _ = try await visitor.tab.navigate(to: web.url + "/job?id=shop/k")
                try await visitor.sees("cannot open the root 'absent'", in: section)
                try await visitor.value("$('\(section)').scrollIntoView()")
                try await visitor.wait("$('main img').naturalWidth === 1")
                let sizes = try await visitor.value(
                    "[...$('\(section) tbody').rows].map((row) => row.cells[2].textContent)")
                #expect(sizes == "70 B,43 B,37 B,folder,no such file,–")
                let counts = try await visitor.value(
                    "['main img', '\(section) td a'].map((selector) => document.querySelectorAll(selector).length)")
                #expect(counts == "1,3")
                #expect(try await visitor.value("document.documentElement.scrollWidth > innerWidth") == "false")
            }
            for (grants, links) in [(["view", "read:*"], 0), (["view", "read:*", "read-file:data:page.png"], 1)] {
                let token = try await web.addToken("viewer\(links)", grants)
                let page = try await FormClient(http: web.http, site: web.url).signedIn(token).get("/job?id=shop/k")
                    .text
                #expect(page.ranges(of: "/v1/files/").count == links && page.contains("To get \(6 - links) files"))
                #expect(!page.contains("cannot open") && !page.contains("no such file"))
            }
            // The job's type shows no values to viewers.
            let viewer = try await web.addToken("viewer", ["view", "read-file:data:page.png"])
            let masked = try await FormClient(http: web.http, site: web.url).signedIn(viewer).get("/job?id=shop/k")
            #expect(masked.status == 200 && !masked.text.contains("page.png"))
            try await web.fleet.store.pool.script(
                """
                select fixture.set_payload('{}'),
                    fixture.set_errors(jsonb_build_array(jsonb_build_object(
                    'kind', 'transient', 'code', 'c', 'attempt', 1, 'worker', 'w', 'at', now(),
                    'message', 'step 2 has failed; screenshot: data:shot')))
                """)
            let client = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token)
            #expect(try await client.get("/job?id=shop/k").text.contains("<img src='\(Self.address("shot"))'"))
        }
    }
}
