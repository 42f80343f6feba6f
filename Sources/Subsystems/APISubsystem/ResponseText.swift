import CurlClient
import FleetModel
import Outbound
import TextEncodings

/// The body of a response as text. No character is ever replaced: what cannot be decoded stays bytes.
struct ResponseText {
    /// Nil if the body is not text.
    private(set) var text: String?
    /// The encoding that the body had, unless that is UTF-8.
    private(set) var encoding: String?
    /// Why the declared charset was not used. It does not quote the response, which could have a secret.
    private(set) var problem: String?

    /// How far HTML and XML are searched for their charset, as in browsers.
    private static let declarationBytes = 1_024

    init(_ bytes: [UInt8], of response: CurlResponse, for parameters: RequestParameters) throws(JobFailure) {
        // A job that sets Accept-Encoding gets the body as it was sent.
        let isCompressed =
            response.header("Content-Encoding").map { $0.lowercased() != "identity" } == true
            && parameters.headers?.values(ofHeader: "Accept-Encoding").isEmpty == false
        guard let named = parameters.encoding.flatMap({ TextEncoding(named: $0) }) else {
            self.init(bytes, type: isCompressed ? nil : response.header("Content-Type"))
            return
        }
        guard !isCompressed else { throw Self.misfit("it is compressed; remove the header Accept-Encoding") }
        try self.init(bytes, in: named)
    }

    /// Decodes the body from the charset that the response declares, or else as UTF-8.
    init(_ bytes: [UInt8], type: String?) {
        if let type = type.map(ContentType.init), type.isText, let label = Self.charset(of: bytes, type) {
            let declared = TextEncoding(named: label)
            // Servers that say Latin-1 send the euro sign and the quotes of Windows, and browsers show them.
            let superset = declared?.name == "iso-8859-1" ? TextEncoding(named: "windows-1252") : nil
            if declared == nil { problem = "the response declares a charset that the worker does not know" }
            for candidate in [superset, declared].compactMap(\.self) where candidate != .utf8 {
                do throws(TextError) {
                    text = try candidate.decode(bytes)
                    (encoding, problem) = (candidate.name, nil)
                    return
                } catch {
                    problem = "the body is not in its declared charset: \(error)"
                }
            }
            if declared == .utf8, String(validating: bytes, as: UTF8.self) == nil {
                problem = "the body is not in its declared charset, utf-8"
            }
        }
        // A byte order mark is not part of the text, and parsers of JSON refuse it.
        text = String(validating: bytes.dropFirst(bytes.starts(with: [0xEF, 0xBB, 0xBF]) ? 3 : 0), as: UTF8.self)
    }

    /// Decodes the body from the encoding that the job has named.
    private init(_ bytes: [UInt8], in named: TextEncoding) throws(JobFailure) {
        do throws(TextError) { text = try named.decode(bytes) } catch { throw Self.misfit(error.description) }
        encoding = named == .utf8 ? nil : named.name
    }

    private static func misfit(_ reason: String) -> JobFailure {
        JobFailure(
            .permanent, code: "api.encoding",
            message: "the call succeeded, but its response does not fit 'encoding': \(reason)")
    }

    /// A byte order mark counts first, then the header, and then what HTML or XML say about themselves.
    private static func charset(of bytes: [UInt8], _ type: ContentType) -> String? {
        if bytes.starts(with: [0xEF, 0xBB, 0xBF]) { return "utf-8" }
        if bytes.starts(with: [0xFF, 0xFE]) || bytes.starts(with: [0xFE, 0xFF]) { return "utf-16" }
        if let label = type["charset"] { return label }
        guard type.isMarkup, bytes.contains(where: { $0 > 0x7F }) else { return nil }
        let start = String(decoding: bytes.prefix(declarationBytes), as: UTF8.self).lowercased()
            .replacing(/(?s)<!--.*?(?:-->|$)/, with: "")
        let declaration = /<(?:\?xml\s[^>]*?encoding|meta\s[^>]*?charset)\s*=\s*["']?([a-z0-9_-]+)/
        return start.firstMatch(of: declaration).map { String($0.1) }
    }
}
