/// Collects the response of one hop and stops the transfer if it exceeds a limit. libcurl's callbacks feed it, but it does not
/// depend on libcurl.
package struct ResponseSink {
    package struct Limits {
        package var bodyBytes: Int
        package var headerBytes: Int
        /// Whether to decompress the body.
        package var decodes: Bool
        /// How many bytes to buffer, if the body is taken out while it arrives; otherwise nil.
        package var handOverBytes: Int?

        package init(bodyBytes: Int, headerBytes: Int, decodes: Bool, handOverBytes: Int? = nil) {
            self.handOverBytes = handOverBytes
            self.bodyBytes = bodyBytes
            self.headerBytes = headerBytes
            self.decodes = decodes
        }
    }

    /// Maximum number of bytes to reserve because of a `Content-Length`. Beyond that the buffer grows with the data.
    private static let maxReserve = 1 << 20

    package let limits: Limits
    package private(set) var status = 0
    package private(set) var headers: [(String, String)] = []
    /// The body received since it was last taken out.
    package private(set) var body: [UInt8] = []
    /// Number of body bytes received so far.
    package private(set) var bodyBytes = 0
    /// Whether the headers of the final response are complete.
    package private(set) var isInBody = false
    /// Why the transfer was stopped, if it was.
    package private(set) var refusal: CurlError?
    private var headerBytes = 0
    private var contentLength: Int?
    private var decoder: ContentDecoder?

    package init(limits: Limits) { self.limits = limits }

    package var location: String? { headers.first { equalIgnoringCase($0.0, "Location") }?.1 }

    /// Moves the body out, without a copy.
    package mutating func takeBody() -> [UInt8] {
        defer { body = [] }
        return body
    }

    /// The error if the response is incomplete although the connection was closed cleanly; otherwise nil.
    package var missing: CurlError? {
        if !isInBody {
            return CurlError(
                .interrupted, "the connection was closed in the middle of the response headers")
        }
        if decoder?.isComplete == false {
            return CurlError(
                .interrupted,
                "the compressed body of the response is incomplete; it ends after \(bodyBytes) decompressed bytes")
        }
        return nil
    }

    /// Takes one header line with its line break. Returns false to stop the transfer.
    package mutating func takeHeader(_ line: UnsafeRawBufferPointer) -> Bool {
        // Counts all interim responses too, since a server could send them forever.
        headerBytes += line.count
        guard headerBytes <= limits.headerBytes else {
            return refuse(.tooLarge, "the response has more than \(limits.headerBytes) bytes of headers")
        }
        var text = line[...]
        while let last = text.last, last == 0x0d || last == 0x0a { text.removeLast() }
        if text.isEmpty { return endBlock() }
        if !isInBody, text.starts(with: "HTTP/".utf8) {
            startBlock(text)
            return true
        }
        if text.first == 0x20 || text.first == 0x09 {
            // A folded line continues the previous header.
            guard let last = headers.popLast() else { return true }
            headers.append((last.0, trimmed(last.1 + " " + trimmed(Self.text(text)))))
            return true
        }
        guard let colon = text.firstIndex(of: UInt8(ascii: ":")) else { return true }
        let written = Self.text(text[..<colon])
        let (name, value) = (trimmed(written), trimmed(Self.text(text[(colon + 1)...])))
        headers.append((name, value))
        // Trailers come after the body, so they cannot change how to read it.
        return isInBody || inspect(name, value, isExact: name.utf8.count == written.utf8.count)
    }

    /// Decodes UTF-8. Other text is read as ISO-8859-1, so that no byte is lost.
    private static func text(_ bytes: Slice<UnsafeRawBufferPointer>) -> String {
        if let text = String(validating: bytes, as: UTF8.self) { return text }
        return String(String.UnicodeScalarView(bytes.map { Unicode.Scalar($0) }))
    }

    /// Whether the body must be taken out before more data arrives.
    package var isFull: Bool { limits.handOverBytes.map { body.count >= $0 } ?? false }
    /// Whether the last bytes must be passed again after the body was taken out, because there was no room for their decompressed
    /// data.
    package var wantsBytesAgain: Bool { decoder?.needsInputAgain == true }

    /// Takes received bytes. Returns false to stop the transfer.
    package mutating func takeBody(_ bytes: UnsafeRawBufferPointer) -> Bool {
        guard let decoder else { return keep(bytes) }
        if let flaw = decoder.decode(bytes, take: { keep($0) && !isFull }) {
            return refuse(.interrupted, "the compressed body of the response is invalid: \(flaw)")
        }
        return refusal == nil
    }

    private mutating func keep(_ bytes: UnsafeRawBufferPointer) -> Bool {
        guard bytes.count <= limits.bodyBytes - bodyBytes else {
            body = []
            return refuse(.tooLarge, "the response body is larger than the limit of \(limits.bodyBytes) bytes")
        }
        bodyBytes += bytes.count
        body.append(contentsOf: bytes)
        return true
    }

    private mutating func startBlock(_ line: Slice<UnsafeRawBufferPointer>) {
        headers.removeAll()
        contentLength = nil
        decoder = nil
        let parts = line.split(separator: 0x20, maxSplits: 2, omittingEmptySubsequences: true)
        status = parts.count > 1 ? Int(String(decoding: parts[1], as: UTF8.self)) ?? 0 : 0
    }

    private mutating func endBlock() -> Bool {
        if status == 101 {
            return refuse(
                .badAnswer, "the server switched to another protocol without a request (101 Switching Protocols)")
        }
        guard status >= 200, !isInBody else { return true }
        isInBody = true
        if let contentLength, decoder == nil, status != 204, status != 304 {
            guard contentLength <= limits.bodyBytes else {
                return refuse(
                    .tooLarge, "the response body has \(contentLength) bytes; the limit is \(limits.bodyBytes)")
            }
            if limits.handOverBytes == nil { body.reserveCapacity(min(contentLength, Self.maxReserve)) }
        }
        return true
    }

    /// Checks the headers that define where the body ends and how it is encoded.
    ///
    /// - Parameter isExact: whether the colon follows the name directly. With a space in between, some programs accept the header
    ///   and others, such as libcurl, ignore it.
    private mutating func inspect(_ name: String, _ value: String, isExact: Bool) -> Bool {
        let isLength = equalIgnoringCase(name, "Content-Length")
        let isTransferCoding = equalIgnoringCase(name, "Transfer-Encoding")
        if !isExact, isLength || isTransferCoding {
            return refuse(.badAnswer, "the response has a space between \(name) and its colon")
        }
        if isLength { return takeLength(value) }
        if isTransferCoding {
            for coding in codings(value)
            where !equalIgnoringCase(coding, "chunked") && !equalIgnoringCase(coding, "identity") {
                return refuse(.badAnswer, "the response has a transfer encoding that was not offered")
            }
        } else if equalIgnoringCase(name, "Content-Encoding"), limits.decodes {
            // Some servers put a charset or another word there, and compress nothing.
            for coding in codings(value)
            where !["identity", "none", "binary", "utf-8", "utf8"].contains(coding.lowercased()) {
                let isGzip = equalIgnoringCase(coding, "gzip") || equalIgnoringCase(coding, "x-gzip")
                guard decoder == nil, isGzip || equalIgnoringCase(coding, "deflate") else {
                    return refuse(.badAnswer, "the response has a content encoding that was not offered, or several")
                }
                decoder = ContentDecoder(isGzip: isGzip)
            }
        }
        return true
    }

    /// The same length may be repeated, in one header or in several (RFC 9110, 8.6).
    private mutating func takeLength(_ value: String) -> Bool {
        for part in value.split(separator: ",", omittingEmptySubsequences: false) {
            let digits = trimmed(String(part))
            guard !digits.isEmpty, digits.utf8.allSatisfy({ $0 >= 0x30 && $0 <= 0x39 }), let length = Int(digits)
            else { return refuse(.badAnswer, "the Content-Length of the response is not a number") }
            if let contentLength, contentLength != length {
                return refuse(
                    .badAnswer, "the response has two different Content-Length values: \(contentLength) and \(length)")
            }
            contentLength = length
        }
        return true
    }

    private func codings(_ value: String) -> [String] {
        value.split(separator: ",").map { trimmed(String($0)) }.filter { !$0.isEmpty }
    }

    private mutating func refuse(_ kind: CurlError.Kind, _ message: String) -> Bool {
        if refusal == nil { refusal = CurlError(kind, message) }
        return false
    }
}
