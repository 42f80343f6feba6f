import DevTools
import FleetModel
import Outbound
import RootedFiles
import Roots

/// Reading the content of a page.
extension OpenPage {
    /// The result of `collect` in `Page.js`.
    struct Snapshot: Decodable, Sendable {
        /// A text of the page, or its length if it is too long to return directly.
        struct Text: Decodable, Sendable {
            var text: String?
            /// The length in UTF-16 units. The page keeps the text, to be fetched in pieces.
            var units: Int?
        }

        struct Links: Decodable, Sendable {
            var list: [PageLink]
            var total: Int
        }

        var url: String
        var title: String
        var status: Int
        var text: Text?
        var html: Text?
        var links: Links?
    }

    /// - Parameter inlineUnits: the longest text to return directly, in UTF-16 units.
    func collect(_ wants: Set<VisitParameters.Want>, inlineUnits: Int) async throws -> Snapshot {
        let flags = Dictionary(uniqueKeysWithValues: wants.map { ($0.rawValue, JSONValue.bool(true)) })
        let (urlUnits, textUnits) = (2_000, 200)
        // The page returns more of each link than we keep, so that a secret that begins before the cut is found.
        let limits = [inlineUnits, urlUnits + secrets.bytesMax, textUnits + secrets.bytesMax]
        let arguments = [JSONValue.object(flags)] + limits.map { JSONValue.number(Double($0)) }
        var snapshot = try await call("collect", arguments, in: top, as: Snapshot.self)
        let links = (snapshot.links?.list ?? []).map {
            PageLink(url: secrets.prefix(urlUnits, of: $0.url), text: secrets.prefix(textUnits, of: $0.text))
        }
        snapshot.links?.list = links
        return snapshot
    }

    private struct Slice: Decodable {
        var text: String
        var end: Int
    }

    /// How many UTF-16 units to fetch at a time if a text goes to a file.
    private static let sliceUnits = 1 << 20

    /// Passes a text of ``collect(_:inlineUnits:)`` to `receive` in pieces, so that only one piece is in memory.
    ///
    /// - Parameter name: the name under which the page keeps it, if it is long.
    func read(_ content: Snapshot.Text, named name: String, _ receive: ([UInt8]) async throws -> Void) async throws {
        if let text = content.text { return try await receive(Array(text.utf8)) }
        var at = 0
        while at < content.units ?? 0 {
            let slice = try await call(
                "slice", [.string(name), .number(Double(at)), .number(Double(Self.sliceUnits))], in: top,
                as: Slice.self,
                isRepeatable: false)
            guard slice.end > at else { break }
            try await receive(Array(slice.text.utf8))
            at = slice.end
        }
    }

    // MARK: Screenshots and PDFs

    private struct Extent: Decodable {
        var width: Double
        var height: Double
    }

    struct Picture: Sendable {
        var bytes: [UInt8]
        var width: Int
        var height: Int
        /// Whether the page is larger than the screenshot.
        var isCut: Bool
    }

    /// - Parameter frame: the selector of an `<iframe>`, to capture only that.
    func screenshot(_ capture: ScreenshotOptions, frame: String?) async throws -> Picture {
        var box: FrameBox?
        if let frame {
            try await wait(for: frame, .visible, in: top)
            box = try await reveal(frame: frame)
        } else if capture.fullPage == true {
            let extent = try await call("extent", [], in: top, as: Extent.self)
            box = FrameBox(x: 0, y: 0, width: extent.width, height: extent.height, isInView: false)
        }
        let most = Double(ScreenshotOptions.heightMax) / (use.options.viewport?.scale ?? 1)
        let clip = box.map { box -> DevToolsParameters in
            let (width, height) = (min(box.width, most).rounded(.down), min(box.height, most).rounded(.down))
            return ["x": box.x, "y": box.y, "scale": 1, "width": max(1, width), "height": max(1, height)]
        }
        // Better compression would make files a fifth smaller, but take a third more processor time.
        let parameters: DevToolsParameters = [
            "format": capture.isJPEG ? "jpeg" : "png", "optimizeForSpeed": true, "clip": clip,
            "captureBeyondViewport": box?.isInView == false,
        ]
        let bytes = Array(try await send("Page.captureScreenshot", parameters, as: CapturedScreenshot.self).data)
        let size =
            capture.isJPEG
            ? JPEGHeader(bytes).map { ($0.width, $0.height) } : PNGHeader(bytes).map { ($0.width, $0.height) }
        guard let (width, height) = size else {
            throw JobFailure(
                .transient, code: "browser.protocol", message: "the browser returned a screenshot in another format")
        }
        return Picture(
            bytes: bytes, width: width, height: height, isCut: box.map { max($0.width, $0.height) > most } ?? false)
    }

    /// Prints the page.
    func pdf(_ capture: PDFOptions, to sink: FileSink) async throws {
        let size = (capture.paper ?? .a4).size
        let (isLandscape, hasBackground) = (capture.landscape ?? false, capture.background ?? true)
        let hasOwnSize = capture.paper != nil || capture.landscape != nil
        let parameters: DevToolsParameters = [
            "transferMode": "ReturnAsStream", "landscape": isLandscape, "printBackground": hasBackground,
            "paperWidth": size.width, "paperHeight": size.height,
            "preferCSSPageSize": !hasOwnSize,
        ]
        if hasOwnSize { _ = try await call("overridePaper", [.bool(true)], in: top, as: Bool.self) }
        let stream = try await send("Page.printToPDF", parameters, as: PrintedPDF.self).stream
        if hasOwnSize { _ = try await call("overridePaper", [.bool(false)], in: top, as: Bool.self) }
        try await session.read(stream: stream, within: try deadline.remaining()) { piece in
            try await sink.write(Array(piece))
        }
    }
}

/// The width and height of a PNG, from its first chunk (`IHDR`).
struct PNGHeader {
    let width: Int
    let height: Int

    init?(_ bytes: [UInt8]) {
        let magic: [UInt8] = [0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a]
        guard bytes.count >= 24, bytes.starts(with: magic), bytes[12..<16].elementsEqual("IHDR".utf8) else {
            return nil
        }
        func number(_ offset: Int) -> Int { bytes[offset..<(offset + 4)].reduce(0) { $0 << 8 | Int($1) } }
        (width, height) = (number(16), number(20))
    }
}

/// The width and height of a JPEG, from its segment "start of frame".
struct JPEGHeader {
    let width: Int
    let height: Int

    init?(_ bytes: [UInt8]) {
        func number(_ offset: Int) -> Int { Int(bytes[offset]) << 8 | Int(bytes[offset + 1]) }
        guard bytes.starts(with: [0xff, 0xd8]) else { return nil }
        // Each segment has a marker and its length.
        var at = 2
        while at + 9 <= bytes.count, !(0xffc0...0xffc2).contains(number(at)) { at += 2 + number(at + 2) }
        guard at + 9 <= bytes.count else { return nil }
        (height, width) = (number(at + 5), number(at + 7))
    }
}

/// A link of a page.
package struct PageLink: Codable, Sendable, Hashable {
    package let url: String
    package let text: String
}
