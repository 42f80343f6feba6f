import FleetModel
import FleetStack
import Foundation
import TestSupport
import Testing

@testable import BrowserSubsystem

/// Reads pixels of a PNG.
struct Picture {
    let path: String

    /// Red, green and blue of each pixel.
    func pixels(_ points: [(Int, Int)]) async throws -> [[Int]] {
        let process = try ChildProcess.start(
            executable: "python3",
            arguments: [PageServer.resource("pixels.py"), path] + points.map { "\($0.0),\($0.1)" }, output: .capture)
        let status = await process.exitStatus()
        guard status == .exited(0) else { throw Failure("pixels.py: \(process.capturedOutput)") }
        return process.standardOutput.split(separator: "\n").map { $0.split(separator: " ").compactMap { Int($0) } }
    }
}

extension BrowserTests {
    @Suite("Screenshots and PDFs")
    struct CaptureTests {
        private let red = [255, 0, 0]
        private let green = [0, 255, 0]
        private let blue = [0, 0, 255]

        @Test("A screenshot shows the viewport or the whole page")
        func screenshot() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            for isFull in [false, true] {
                let output = try await fixture.visit(
                    VisitParameters(url: server.url("tall"), screenshot: ScreenshotOptions(fullPage: isFull)))
                let path = try #require(output.screenshot.file.path.string)
                let content = try fixture.content(path)
                let header = try #require(PNGHeader(Array(content)))
                #expect(header.width == 1_280)
                #expect(header.height == (isFull ? 3_000 : 720))
                #expect(output.screenshot.height.int == header.height)
                #expect(output.screenshot.file.bytes.int == content.count)
                #expect(output.screenshot.cut.bool == false)
                let points = isFull ? [(600, 500), (600, 1_500), (600, 2_500)] : [(600, 500)]
                let colours = isFull ? [red, green, blue] : [red]
                #expect(try await Picture(path: try fixture.file(path)).pixels(points) == colours)
            }
        }

        @Test("A screenshot with a phone's viewport has device pixels", .long)
        func scaled() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            var options = PageOptions()
            options.viewport = PageOptions.Viewport(width: 390, height: 844, scale: 3, mobile: true)
            let output = try await fixture.visit(
                VisitParameters(
                    url: server.url("small"), screenshot: ScreenshotOptions(file: "data:shots/telephone.png"),
                    page: options))
            #expect(output.screenshot.file.path.string == "data:shots/telephone.png")
            #expect(output.screenshot.width.int == 1_170)
            #expect(output.screenshot.height.int == 2_532)
        }

        @Test("A screenshot of a very long page is cut", .long)
        func cut() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(url: server.url("endless"), screenshot: ScreenshotOptions(fullPage: true)))
            #expect(output.screenshot.cut.bool == true)
            #expect(output.screenshot.height.int == ScreenshotOptions.heightMax)
        }

        @Test("A PDF has the page's content and the requested paper size")
        func pdf() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(url: server.url("tall"), pdf: PDFOptions(paper: .a5, file: "data:print/tall.pdf")))
            #expect(output.pdf.path.string == "data:print/tall.pdf")
            let content = try fixture.content("data:print/tall.pdf")
            #expect(content.starts(with: Array("%PDF-".utf8)))
            #expect(output.pdf.bytes.int == content.count)
            let about = try await Self.pdfinfo(try fixture.file("data:print/tall.pdf"))
            #expect(about["Page size"]?.hasPrefix("420 x 595") == true)
            #expect(try #require(about["Pages"].flatMap { Int($0) }) >= 3)
        }

        @Test("A frame, the ending of a file and the paper decide what is captured")
        func asked() async throws {
            let fixture = try BrowserFixture.shared
            let output = try await fixture.steps(
                on: PageCase.path(
                    "<style>@page{size:A5 portrait}</style><div style=height:2000px></div>"
                        + PageCase.frame("<body bgcolor=red>", style: "border:0")),
                """
                {"do": "screenshot", "frame": "#f", "file": "data:asked/f.png"}, {"do": "screenshot", "file": "data:asked/s.JPG"},
                {"do": "pdf", "paper": "a3", "landscape": true, "file": "data:asked/p.pdf"}
                """)
            #expect([1, 2].map { output.steps[$0].screenshot.width.int } == [300, 1_280])
            #expect(
                try await Picture(path: try fixture.file("data:asked/f.png")).pixels([(1, 1), (298, 148)]) == [
                    red, red,
                ])
            #expect(try fixture.content("data:asked/s.JPG").starts(with: [0xff, 0xd8]))
            let size = try await Self.pdfinfo(try fixture.file("data:asked/p.pdf"))["Page size"]
            #expect(size?.hasPrefix("119") == true, "\(size ?? "")")
        }

        @Test("Each screenshot and PDF of a script has its own file")
        func script() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("tall"), .screenshot(ScreenshotOptions()), .evaluate(expression: "scrollBy(0, 1000)"),
                .screenshot(ScreenshotOptions()), .pdf(PDFOptions()))
            let paths = [output.steps[1].screenshot.file.path.string, output.steps[3].screenshot.file.path.string]
            #expect(paths[0] != paths[1])
            var colours: [[Int]] = []
            for path in paths {
                colours += try await Picture(path: try fixture.file(try #require(path))).pixels([(600, 500)])
            }
            #expect(colours == [red, green])
            #expect(output.steps[4].pdf.path.string?.hasSuffix("-5.pdf") == true)
        }

        @Test("A repeat of a job replaces its own files, and leaves no temporary ones")
        func repeated() async throws {
            let server = try await PageServer.shared.value
            // Its own root, because the temporary files of other jobs can be in the same directory.
            try await BrowserFixture.with { fixture in
                let parameters = VisitParameters(url: server.url("small"), screenshot: ScreenshotOptions())
                let first = try await fixture.visit(parameters, key: "repeated/shot")
                let second = try await fixture.visit(parameters, key: "repeated/shot")
                let path = try #require(first.screenshot.file.path.string)
                #expect(second.screenshot.file.path.string == path)
                let directory = URL(fileURLWithPath: try fixture.file(path)).deletingLastPathComponent().path
                let names = try FileManager.default.contentsOfDirectory(atPath: directory)
                #expect(names.filter { $0.contains("repeated%2fshot") || $0.hasPrefix(".gaia") }.count == 1)
            }
        }

        private static func pdfinfo(_ path: String) async throws -> [String: String] {
            let process = try ChildProcess.start(executable: "pdfinfo", arguments: [path], output: .capture)
            guard await process.exitStatus() == .exited(0) else { throw Failure("pdfinfo: \(process.capturedOutput)") }
            var about: [String: String] = [:]
            for line in process.standardOutput.split(separator: "\n") {
                let parts = line.split(separator: ":", maxSplits: 1)
                if parts.count == 2 { about[String(parts[0])] = parts[1].trimmingCharacters(in: .whitespaces) }
            }
            return about
        }
    }
}
