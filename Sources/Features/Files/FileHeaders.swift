import Digests
import FleetModel
import FleetWeb
import HTTPTypes
import Roots

/// The headers with which we serve a file. Its name and its bytes can come from an attacker, and our origin has the operators' cookies.
/// docs/security.md says what each header prevents.
enum FileHeaders {
    /// How many bytes ``imageType(_:)`` needs.
    static let signatureBytes = 12

    /// Nil unless these first bytes are those of an image that cannot contain a script.
    static func imageType(_ bytes: [UInt8]) -> String? {
        if bytes.starts(with: [0x89, 0x50, 0x4E, 0x47, 0x0D, 0x0A, 0x1A, 0x0A]) { return "image/png" }
        if bytes.starts(with: [0xFF, 0xD8, 0xFF]) { return "image/jpeg" }
        if bytes.starts(with: "GIF87a".utf8) || bytes.starts(with: "GIF89a".utf8) { return "image/gif" }
        return bytes.starts(with: "RIFF".utf8) && bytes.dropFirst(8).starts(with: "WEBP".utf8) ? "image/webp" : nil
    }

    static func of(_ source: FileSource, named name: String, imageType: String?) -> HTTPFields {
        [
            .contentType: imageType ?? "application/octet-stream",
            .contentDisposition: "\(imageType == nil ? "attachment" : "inline"); \(parameters(ofName: name))",
            .xContentTypeOptions: "nosniff",
            // The page that a browser builds around an image has inline styles.
            .contentSecurityPolicy: "sandbox; default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'",
            .crossOriginResourcePolicy: "same-origin",
            .cacheControl: "no-store", .acceptRanges: "bytes", .eTag: source.tag,
        ]
    }

    /// Both forms of RFC 6266. A name can contain line breaks, quotes, and marks that reverse its end, so that `fdp.exe` looks like a PDF.
    private static func parameters(ofName name: String) -> String {
        func replacing(unless isSafe: (Unicode.Scalar) -> Bool) -> String {
            String(String.UnicodeScalarView(name.unicodeScalars.map { isSafe($0) ? $0 : "_" }))
        }
        let plain = replacing {
            $0.isASCII && ($0.properties.isAlphabetic || "0123456789.-_ ".unicodeScalars.contains($0))
        }
        let visible = replacing { ![.control, .format].contains($0.properties.generalCategory) && $0 != "\\" }
        return "filename=\"\(plain)\"; filename*=UTF-8''\(visible.encodingPercent(except: "-._"))"
    }
}

extension FileSource {
    /// The value of `ETag`.
    var tag: String { "\"\(Digest.sha256(status.version).prefix(32))\"" }
}

/// The conditions and the range of a request (RFC 9110, sections 13 and 14).
extension HTTPFields {
    /// Whether the header lists this tag. Nil if there is no such header.
    func lists(_ tag: String, in name: HTTPField.Name) -> Bool? {
        self[name].map { list in
            let tags = list.split { $0 == "," || $0 == " " }.map { String($0) }
            return tags.contains(tag) || tags == ["*"] || name == .ifNoneMatch && tags.contains("W/\(tag)")
        }
    }

    /// The bytes to send. Nil for the whole file, which is also the answer to several ranges and to a malformed one.
    func range(ofFile bytes: Int64, tag: String) throws(Problem) -> Range<Int64>? {
        guard let text = self[.range], self[.ifRange] ?? tag == tag,
            let match = text.lowercased().wholeMatch(of: #/bytes=([0-9]*)-([0-9]*)/#)
        else { return nil }
        func number(_ digits: Substring) -> Int64? { digits.isEmpty ? nil : Int64(digits) ?? .max }
        let (start, end): (Int64, Int64)
        switch (number(match.1), number(match.2)) {
        case (let first?, nil): (start, end) = (first, bytes)
        case (let first?, let last?) where first <= last: (start, end) = (first, Swift.min(last, bytes - 1) + 1)
        case (nil, let count?): (start, end) = (Swift.max(0, bytes - count), bytes)
        default: return nil
        }
        if start < end { return start..<end }
        var problem = Problem(.rangeNotSatisfiable, "the file has only \(bytes) bytes; ask for a range within them")
        problem.headers[.contentRange] = "bytes */\(bytes)"
        throw problem
    }
}
