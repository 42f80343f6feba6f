import DevTools
import FoundationEssentials

extension Page {
    /// Takes a screenshot of the page.
    struct CaptureScreenshot: DevToolsCommand {
        static let method = "Page.captureScreenshot"
        struct Answer: DevToolsAnswer {
            /// The image file, decoded.
            var data: Data
            init(json: JSONSlice) throws {
                guard let text = json["data"] else {
                    throw DevToolsError(.malformed, "the browser sent a screenshot without data")
                }
                data = try text.base64Decoded()
            }
        }
        struct Clip: Encodable {
            let x = 0
            let y = 0
            let scale = 1
            var width: Double
            var height: Double
        }
        let format = "png"
        /// Better compression would make files a fifth smaller, but take a third more processor time.
        let optimizeForSpeed = true
        let clip: Clip?
        let captureBeyondViewport: Bool

        /// - Parameter size: how much of the page to capture, from its upper left corner; nil for the viewport.
        init(size: (width: Double, height: Double)?) {
            clip = size.map { Clip(width: $0.width, height: $0.height) }
            captureBeyondViewport = size != nil
        }
    }

    /// Prints the page as a PDF. The result is always a stream: read it with
    /// ``DevToolsSession/read(stream:within:_:)``.
    struct PrintToPDF: DevToolsCommand {
        static let method = "Page.printToPDF"
        struct Answer: DevToolsAnswer, Decodable {
            var stream: String
        }
        let transferMode = "ReturnAsStream"
        var landscape: Bool?
        var printBackground: Bool?
        /// In inches.
        var paperWidth: Double?
        var paperHeight: Double?
        let preferCSSPageSize = true
    }
}

/// Reads streams that the browser provides.
enum IO {
    struct Read: DevToolsCommand {
        static let method = "IO.read"
        struct Answer: DevToolsAnswer {
            var data: Data
            var isEnd: Bool
            init(json: JSONSlice) throws {
                struct Flags: Decodable {
                    var eof: Bool
                    var base64Encoded: Bool?
                }
                // The data is skipped here and decoded below, without a copy.
                let flags = try json.decode(Flags.self)
                guard let text = json["data"] else {
                    throw DevToolsError(.malformed, "the browser sent a piece of a stream without data")
                }
                isEnd = flags.eof
                data =
                    flags.base64Encoded == true
                    ? try text.base64Decoded() : Data(try text.decode(String.self).utf8)
            }
        }
        var handle: String
        /// In bytes, before base64.
        let size = 1 << 20
    }

    struct Close: DevToolsCommand {
        static let method = "IO.close"
        var handle: String
    }
}

extension DevToolsSession {
    /// Reads a stream piece by piece, and closes it in any case.
    ///
    /// - Parameter limit: the time limit for each piece.
    /// - Throws: ``DevToolsError``, or what `take` throws.
    func read(
        stream: String, within limit: Duration? = nil, _ take: (Data) async throws -> Void
    ) async throws {
        defer { post(IO.Close(handle: stream)) }
        while true {
            let piece = try await send(IO.Read(handle: stream), within: limit)
            if !piece.data.isEmpty { try await take(piece.data) }
            if piece.isEnd { return }
        }
    }
}
