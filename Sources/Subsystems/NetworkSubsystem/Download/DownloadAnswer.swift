import CurlClient
import Digests
import FleetModel
import Outbound

/// How much of a file has been downloaded, and which version of it.
struct PartialState: Sendable, Equatable {
    /// In the body as the server sends it. If that is compressed, the file has more bytes.
    var offset: Int64 = 0
    /// Identifies the version of the file. Nil if the server did not send a usable one; then the download cannot be resumed.
    var validator: Validator?
    /// The size of the whole file; nil if the server did not say.
    var total: Int64?
    /// Nil until a response begins.
    var source: SourceURL?

    var isResumable: Bool { validator != nil && offset > 0 }
    var isComplete: Bool { total.map { $0 == offset } ?? false }
}

/// Where the bytes came from, after redirects. A URL can have a secret, so only hashes are kept.
struct SourceURL: Sendable, Equatable, Codable {
    private let whole: String
    /// Nothing reads it, but the stored format has this member. Release 0.1.0 stored the hash of the URL without its query here.
    private let withoutQuery: String
    /// Of the header `Content-Encoding`, if there was one.
    private let encoding: String?

    init(_ head: CurlResponse) {
        let url = head.finalURL
        encoding = head.header("Content-Encoding").flatMap {
            $0.lowercased() == "identity" ? nil : Digest.sha256($0.lowercased())
        }
        whole = Digest.sha256(url)
        withoutQuery = whole
    }

    /// Some servers give a file and its compressed form one ETag, and compress no range. So a range without the header cannot continue
    /// a compressed part, although RFC 9110, 15.3.7 allows a server to leave it out.
    func hasEncoding(of range: SourceURL) -> Bool { range.encoding == encoding }

    var isEncoded: Bool { encoding != nil }

    /// A validator tells only the versions at one URL apart. Two files can have the same one, also `?id=1` and `?id=2`, and a link such
    /// as `/latest` can lead to another file at any time.
    func isSame(as other: SourceURL) -> Bool { whole == other.whole }
}

/// Identifies a version of a file exactly (RFC 9110, 8.8). It is a strong ETag, or a Last-Modified that is older than the
/// response, because a file can change twice within a second.
enum Validator: Sendable, Equatable, Codable {
    case etag(String)
    case lastModified(String)

    init?(_ head: CurlResponse) {
        if let etag = head.header("ETag") {
            // A weak ETag can stay the same although the bytes change.
            guard etag.hasPrefix("\""), etag.hasSuffix("\""), etag.utf8.count >= 2 else { return nil }
            self = .etag(etag)
        } else if let modified = head.header("Last-Modified"), let date = head.header("Date"), modified != date {
            self = .lastModified(modified)
        } else {
            return nil
        }
    }

    /// The header of a response that has it.
    var header: String { if case .etag = self { "ETag" } else { "Last-Modified" } }

    /// The value for `If-Range`.
    var text: String {
        switch self {
        case .etag(let text), .lastModified(let text): text
        }
    }
}

/// What a server's response means for a download. Only this code decides whether a response continues the partial file.
enum DownloadAnswer: Equatable {
    /// The body is the whole file. The partial file is discarded.
    case whole(validator: Validator?, total: Int64?)
    /// The body continues the partial file, up to but not including `end`.
    case rest(end: Int64, total: Int64?)
    /// The partial file is already complete.
    case complete
    /// The response does not match the partial file. Download the whole file again.
    case mismatch(String)
    case failed(JobFailure)

    /// - Parameter retried: the job's `retry_status`.
    static func judge(_ head: CurlResponse, _ part: PartialState, retried: [Int]?) -> DownloadAnswer {
        switch head.status {
        case 200:
            // Some servers send a range with this status.
            if let range = ContentRange(head.header("Content-Range") ?? ""), let first = range.first,
                let last = range.last,
                first > 0 || last + 1 < range.total ?? 0
            {
                return .mismatch("the server sent only a range of the file, with status 200")
            }
            // With a transfer coding, Content-Length must be ignored (RFC 9112, 6.3).
            let length = head.header("Transfer-Encoding") == nil ? head.header("Content-Length") : nil
            let (validator, total) = (Validator(head), length.flatMap { Int64($0) })
            // One version has one size. So we notice a body that is cut off, or that is only the rest.
            guard validator != nil, validator == part.validator, let known = part.total else {
                return .whole(validator: validator, total: total)
            }
            guard total ?? known == known else {
                return .mismatch("the server sent \(total ?? 0) bytes of a file that had \(known) before")
            }
            return .whole(validator: validator, total: known)
        case 206: return rest(head, part)
        case 416:
            // The response that RFC 9110 defines if the partial file is already complete.
            let range = ContentRange(head.header("Content-Range") ?? "")
            if part.isResumable, range?.first == nil, range?.total == part.offset, part.total == nil {
                return .complete
            }
            return .mismatch("the server has no data after byte \(part.offset)")
        case let status:
            let kind = StatusRules.kind(of: status, retryAfter: head.requestedPause, retried: retried)
            return .failed(JobFailure(kind, code: "network.http-\(status)", message: "the server answered \(status)"))
        }
    }

    private static func rest(_ head: CurlResponse, _ part: PartialState) -> DownloadAnswer {
        guard part.isResumable, let validator = part.validator else {
            return .mismatch("the server sent a range although none was requested")
        }
        guard let range = ContentRange(head.header("Content-Range") ?? ""), let first = range.first,
            let last = range.last
        else { return .mismatch("the server sent a range without a valid Content-Range") }
        guard first == part.offset else {
            return .mismatch("the server sent a range from byte \(first) instead of \(part.offset)")
        }
        if let length = head.header("Content-Length").flatMap({ Int64($0) }), length != last + 1 - first {
            return .mismatch("the server sent \(length) bytes for the range from \(first) to \(last)")
        }
        // The range can end before the file does, because some servers limit its size. The next request asks for the rest.
        if let total = range.total, let known = part.total, known != total {
            return .mismatch("the file has \(total) bytes now, and had \(known) before")
        }
        // Some servers ignore If-Range and only look at Range, so check the version here.
        switch (head.header(validator.header), validator) {
        case (let version?, _) where version != validator.text: return .mismatch("the file has changed")
        // A range must repeat the ETag, but it can omit Last-Modified (RFC 9110, 15.3.7).
        case (nil, .etag): return .mismatch("the server sent a range without its ETag")
        default: break
        }
        return .rest(end: last + 1, total: range.total ?? part.total)
    }
}

/// `bytes 0-9/100`, `bytes 0-9/*` or `bytes */100`.
struct ContentRange: Equatable {
    var first: Int64?
    var last: Int64?
    var total: Int64?

    init?(_ text: String) {
        // Any number of 18 digits fits into an Int64.
        let format = #/bytes +(?:([0-9]{1,18})-([0-9]{1,18})|\*)/(?:([0-9]{1,18})|\*)/#
        guard let match = text.lowercased().wholeMatch(of: format) else { return nil }
        first = match.1.flatMap { Int64($0) }
        last = match.2.flatMap { Int64($0) }
        total = match.3.flatMap { Int64($0) }
        if let first, let last, first > last || last >= (total ?? Int64.max) { return nil }
    }
}
