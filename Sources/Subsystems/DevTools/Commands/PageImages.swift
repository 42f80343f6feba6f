import FoundationEssentials

extension Page {
    /// Takes a screenshot of the page.
    package struct CaptureScreenshot: DevToolsCommand {
        package static let method = "Page.captureScreenshot"
        package struct Answer: DevToolsAnswer {
            /// The image file, decoded.
            package var data: Data
            package init(json: JSONSlice) throws {
                guard let text = json["data"] else {
                    throw DevToolsError(.malformed, "the browser sent a screenshot without data")
                }
                data = try text.base64Decoded()
            }
        }
        package enum Format: String, Encodable, Sendable { case png, jpeg, webp }
        package struct Clip: Encodable, Sendable {
            package var x: Double
            package var y: Double
            package var width: Double
            package var height: Double
            package var scale: Double
            package init(_ area: Rectangle, scale: Double = 1) {
                (x, y, width, height) = (area.x, area.y, area.width, area.height)
                self.scale = scale
            }
        }
        package var format: Format
        /// 0 to 100, for JPEG and WebP.
        package var quality: Int?
        package var clip: Clip?
        /// Whether the clip can be outside of the viewport, as for a screenshot of the whole page.
        package var captureBeyondViewport: Bool
        /// Whether to encode faster, into a larger file.
        package var optimizeForSpeed: Bool?
        package init(
            format: Format = .png, quality: Int? = nil, clip: Clip? = nil, captureBeyondViewport: Bool = false,
            optimizeForSpeed: Bool? = nil
        ) {
            self.format = format
            self.quality = quality
            self.clip = clip
            self.captureBeyondViewport = captureBeyondViewport
            self.optimizeForSpeed = optimizeForSpeed
        }
    }

    /// Prints the page as a PDF. The result is always a stream: read it with
    /// ``DevToolsSession/read(stream:pieceBytes:within:_:)``.
    package struct PrintToPDF: DevToolsCommand {
        package static let method = "Page.printToPDF"
        package struct Answer: DevToolsAnswer, Decodable {
            package var stream: String
        }
        let transferMode = "ReturnAsStream"
        package var landscape: Bool?
        package var printBackground: Bool?
        package var scale: Double?
        /// In inches.
        package var paperWidth: Double?
        package var paperHeight: Double?
        package var preferCSSPageSize: Bool?
        package init() {}
    }
}

/// Reads streams that the browser provides.
package enum IO {
    package struct Read: DevToolsCommand {
        package static let method = "IO.read"
        package struct Answer: DevToolsAnswer {
            package var data: Data
            package var isEnd: Bool
            package init(json: JSONSlice) throws {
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
        package var handle: String
        /// In bytes, before base64.
        package var size: Int?
        package init(handle: String, size: Int? = nil) {
            self.handle = handle
            self.size = size
        }
    }

    package struct Close: DevToolsCommand {
        package static let method = "IO.close"
        package typealias Answer = NoAnswer
        package var handle: String
        package init(handle: String) { self.handle = handle }
    }
}

extension DevToolsSession {
    /// Reads a stream piece by piece, and closes it in any case.
    ///
    /// - Parameters:
    ///   - pieceBytes: the size of each piece.
    ///   - limit: the time limit for each piece.
    /// - Throws: ``DevToolsError``, or what `take` throws.
    package func read(
        stream: String, pieceBytes: Int = 1 << 20, within limit: Duration? = nil, _ take: (Data) async throws -> Void
    ) async throws {
        defer { post(IO.Close(handle: stream)) }
        while true {
            let piece = try await send(IO.Read(handle: stream, size: pieceBytes), within: limit)
            if !piece.data.isEmpty { try await take(piece.data) }
            if piece.isEnd { return }
        }
    }
}
