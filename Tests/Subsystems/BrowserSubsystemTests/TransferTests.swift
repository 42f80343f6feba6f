import FleetModel
import Foundation
import LabTestKit
import TestSupport
import Testing

@testable import BrowserSubsystem

extension BrowserTests {
    @Suite("Uploads and downloads")
    struct TransferTests {
        private static let table = String(repeating: "a,b\n1,2\n", count: 3)

        @Test(
            "Files pass through a browser with either kind of root, and no copy stays",
            arguments: TestRoot.Kind.available)
        func roundTrip(_ kind: TestRoot.Kind) async throws {
            let root = try TestRoot(kind)
            try await root.write("one", to: "in/ä b.txt")
            try await root.write("", to: "other/ä b.txt")
            let parent = "/tmp/gaia-transfers-\(UUID().uuidString)"
            try FileManager.default.createDirectory(
                atPath: parent, withIntermediateDirectories: false, attributes: [.posixPermissions: 0o711])
            defer { #expect(rmdir(parent) == 0) }
            try await BrowserFixture.with(roots: root.roots) {
                ($0.pool.profileParent, $0.fileBytesMax) = (parent, 500_000)
            } _: { fixture in
                let saved = try await fixture.steps(
                    on: "surprises",
                    ##"{"do": "click", "selector": "#attachment", "download": {"file": "data:out/rows.csv"}}"##)
                #expect(saved.steps[1].download.file.bytes.int == Self.table.utf8.count)
                #expect(try await root.text("out/rows.csv") == Self.table)
                let sent = try await fixture.steps(
                    on: "surprises",
                    """
                    {"do": "upload", "selector": "#choose", "files": ["data:in/ä b.txt", "data:other/ä b.txt"]},
                    {"do": "wait", "text": "ä b.txt=one ä b.txt="},
                    {"do": "upload", "selector": "#hidden", "files": ["data:out/rows.csv"]},
                    {"do": "click", "selector": "#send"}, {"do": "read", "selector": "#file"}
                    """)
                let digest = try #require(saved.steps[1].download.file.sha256.string)
                #expect(sent.steps[5].value.string == "rows.csv \(Self.table.utf8.count) \(digest)")

                try await root.write([UInt8](repeating: 1, count: 500_001), to: "in/large")
                for (step, code) in [
                    (
                        ##"{"do": "click", "selector": "#large", "download": {"file": "data:out/no"}}"##,
                        "browser.too-large"
                    ),
                    (##"{"do": "upload", "selector": "#hidden", "files": ["data:in/large"]}"##, "browser.too-large"),
                    (##"{"do": "upload", "selector": "#hidden", "files": ["data:in/none"]}"##, "file.not-found"),
                    (
                        ##"{"do": "upload", "selector": "#hidden", "files": ["data:out/rows.csv", "data:out/rows.csv"]}"##,
                        "browser.not-uploaded"
                    ),
                ] {
                    #expect(try await fixture.failure(on: "surprises", step).code == code, "\(step)")
                }
                #expect(try await root.names().filter { $0.hasPrefix("out/") } == ["out/rows.csv"])
                let pools = try FileManager.default.contentsOfDirectory(atPath: parent)
                let entries = try pools.flatMap {
                    try FileManager.default.contentsOfDirectory(atPath: "\(parent)/\($0)")
                }
                #expect(!entries.contains { $0.hasPrefix("files-") })
            }
        }

        @Test("A download is saved however the page starts it")
        func ways() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let steps =
                ["#slow", "#in-tab", "#in-frame", "#fetched"].map {
                    #"{"do": "click", "selector": "\#($0)", "download": {}}"#
                }
                + [#"{"do": "goto", "url": "\#(server.url("attachment?lines=3"))", "download": {}}"#]
            let output = try await fixture.steps(on: "surprises", steps.joined(separator: ","))
            let visit = try await fixture.visit(
                VisitParameters(url: server.url("attachment?lines=3"), download: DownloadOptions()))
            for download in (1...steps.count).map({ output.steps[$0].download }) + [visit.download] {
                #expect(try fixture.content(try #require(download.file.path.string)) == Data(Self.table.utf8))
                #expect(download.name.string?.hasSuffix("table.csv") == true)
            }
            #expect(output.report.popups.int == 0 && output.title.string == "Surprises")
        }

        @Test(
            "A file that the browser shows is saved too, and is requested with the job's headers",
            arguments: ["image", "text"])
        func shown(_ path: String) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let (url, page) = (server.url("\(path)?shown-\(path)"), PageOptions(headers: ["X-Job": "mine"]))
            let visit = try await fixture.visit(VisitParameters(url: url, page: page, download: DownloadOptions()))
            let content = try fixture.content(try #require(visit.download.file.path.string))
            #expect(path == "text" ? content == Data("words".utf8) : PNGHeader(Array(content))?.width == 40)
            #expect(try await server.asked("shown-\(path)").allSatisfy { $0.headers["x-job"] == "mine" })
            let script = try await fixture.steps(on: "small", #"{"do": "goto", "url": "\#(url)", "download": {}}"#)
            #expect(script.steps[1].download.file.bytes.int == content.count)
        }

        @Test(
            "A download that does not arrive whole fails the step, and leaves no file", .long,
            arguments: [
                ("#missing", "browser.download"), ("#cut", "browser.download"), ("#broken", "browser.status-500"),
            ])
        func incomplete(_ selector: String, _ code: String) async throws {
            let fixture = try BrowserFixture.shared
            let failure = try await fixture.failure(
                on: "surprises",
                #"{"do": "click", "selector": "\#(selector)", "download": {"file": "data:incomplete"}}"#)
            #expect(failure.code == code, "\(failure)")
            #expect(!FileManager.default.fileExists(atPath: try fixture.file("data:incomplete")))
        }
    }
}
