import DevTools
import FoundationEssentials

/// The answer to `Page.createIsolatedWorld`.
struct CreatedWorld: DevToolsAnswer, Decodable { var executionContextId: Int }

/// The answer to `DOM.describeNode`.
struct DescribedNode: DevToolsAnswer, Decodable {
    var node: Node

    struct Node: Decodable {
        /// The frame in the element.
        var frameId: String?
    }
}

/// The answer to `Runtime.evaluate` for the expression of a job.
struct ExpressionValue: DevToolsAnswer {
    var json: String
    var isBigInt: Bool
    var exception: Runtime.Exception?

    init(json: JSONSlice) throws {
        let evaluation = try Runtime.Evaluation(json: json)
        (self.json, exception) = (evaluation.value?.text ?? "null", evaluation.exception)
        isBigInt = try json["result"]?["type"]?.decode(String.self) == "bigint"
    }
}

/// The answer to `Page.captureScreenshot`.
struct CapturedScreenshot: DevToolsAnswer {
    /// The image file, decoded.
    var data: Data

    init(json: JSONSlice) throws {
        guard let text = json["data"] else {
            throw DevToolsError(.malformed, "the browser sent a screenshot without data")
        }
        data = try text.base64Decoded()
    }
}

/// The answer to `Page.printToPDF`. Read the stream with ``DevToolsSession/read(stream:within:_:)``.
struct PrintedPDF: DevToolsAnswer, Decodable { var stream: String }

/// The answer to `IO.read`.
struct StreamPiece: DevToolsAnswer {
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
        data = flags.base64Encoded == true ? try text.base64Decoded() : Data(try text.decode(String.self).utf8)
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
        defer { post("IO.close", ["handle": stream]) }
        // In bytes, before base64.
        let size = 1 << 20
        while true {
            let piece = try await send(
                "IO.read", ["handle": stream, "size": size], as: StreamPiece.self, within: limit)
            if !piece.data.isEmpty { try await take(piece.data) }
            if piece.isEnd { return }
        }
    }
}
