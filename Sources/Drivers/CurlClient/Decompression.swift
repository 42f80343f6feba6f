/// Decompresses a body that the client has passed on as it came, in pieces of a bounded size.
package struct Decompression {
    /// What the headers `Content-Encoding` of a response say.
    package enum Coding: Sendable, Equatable {
        case gzip, deflate
        /// A compression that this type cannot undo, such as `br`, or more than one.
        case unsupported

        /// Nil if the body is not compressed. As in browsers, a word that names no compression is ignored.
        package init?(of response: CurlResponse) {
            let words = response.headers.filter { equalIgnoringCase($0.0, "Content-Encoding") }
                .flatMap { $0.1.split(separator: ",") }.map { trimmed(String($0)).lowercased() }
            let codings = words.compactMap { Self.named[$0] }
            guard let first = codings.first else { return nil }
            self = codings.count == 1 ? first : .unsupported
        }

        private static let named: [String: Coding] = [
            "gzip": .gzip, "x-gzip": .gzip, "deflate": .deflate, "br": .unsupported, "zstd": .unsupported,
            "compress": .unsupported, "x-compress": .unsupported,
        ]
    }

    private static let pieceBytes = 64 << 10

    private let decoder: ContentDecoder
    /// Empty when all of it is decompressed.
    private var input: [UInt8] = []

    /// Nil if the coding is not supported.
    package init?(_ coding: Coding) {
        if coding == .unsupported { return nil }
        decoder = ContentDecoder(isGzip: coding == .gzip)
    }

    /// Whether the compressed data has come to its end.
    package var isComplete: Bool { decoder.isComplete }

    /// Takes the next compressed bytes. Then call ``next()`` until it returns nil.
    package mutating func add(_ bytes: [UInt8]) {
        precondition(input.isEmpty, "the previous bytes are decompressed")
        input = bytes
    }

    /// The next piece, which can be empty. Nil if more bytes are needed.
    package mutating func next() throws(CurlError) -> [UInt8]? {
        if input.isEmpty { return nil }
        var piece: [UInt8] = []
        let flaw = input.withUnsafeBytes { [decoder] bytes in
            decoder.decode(bytes) {
                piece.append(contentsOf: $0)
                return piece.count < Self.pieceBytes
            }
        }
        if flaw != nil || !decoder.needsInputAgain { input = [] }
        if let flaw { throw CurlError(.badAnswer, "the compressed body of the response is invalid: \(flaw)") }
        return piece
    }
}
