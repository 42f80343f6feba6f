/// A part of a response that is delivered as it arrives: first the head, then the body in pieces.
package enum CurlPiece: Sendable {
    case head(CurlHead)
    /// Decoded and never empty. It contains everything since the last piece, limited by ``CurlRequest/receiveWindow``.
    case bytes([UInt8])
}

/// The part of a response before its body.
package struct CurlHead: Sendable {
    package var status: Int
    /// As received and in order. Repeated headers are separate entries.
    package var headers: [(String, String)]
    /// The URL of this response, without credentials.
    package var finalURL: String

    package init(status: Int, headers: [(String, String)], finalURL: String) {
        self.status = status
        self.headers = headers
        self.finalURL = finalURL
    }

    /// The first value of a header. The name is not case-sensitive.
    package func header(_ name: String) -> String? {
        headers.first { equalIgnoringCase($0.0, name) }?.1
    }
}
