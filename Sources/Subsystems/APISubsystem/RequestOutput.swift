import CurlClient
import FleetModel
import FoundationEssentials
import Outbound
import RootedFiles
import Roots

/// The output of `api.request.v1`.
package struct RequestOutput: Codable, Sendable {
    package let status: Int
    /// Names are in lower case. Each has its values in the order of arrival.
    package private(set) var headers: [String: [String]]
    /// The body, if it is text.
    package private(set) var body: String?
    /// The body in Base64, if it is not text.
    package private(set) var bodyBase64: String?
    /// The encoding from which `body` was converted, unless that is UTF-8.
    package private(set) var encoding: String?
    /// Why the declared charset was not used. The body is then in `body` if it is valid UTF-8, and otherwise in `body_base64`.
    package private(set) var encodingError: String?
    /// The file with the body, if it is not in the output.
    package let file: FileReference?
    /// The size of the body after decompression.
    package let bytes: Int
    /// The last URL, if there were redirects.
    package private(set) var finalURL: String?
    package let durationMilliseconds: Int64
    /// The members that are missing because they had a secret of this job, such as `body` or `headers.location`.
    package private(set) var withheld: [String]?

    enum CodingKeys: String, CodingKey {
        case status, headers, body, file, bytes, withheld, encoding
        case encodingError = "encoding_error"
        case bodyBase64 = "body_base64"
        case finalURL = "final_url"
        case durationMilliseconds = "duration_ms"
    }

    init(
        _ response: CurlResponse, _ content: ResponseBody.Content, for parameters: RequestParameters,
        without secrets: UsedSecrets
    ) throws {
        status = response.status
        headers = Dictionary(response.headers.map { ($0.0.lowercased(), [$0.1]) }, uniquingKeysWith: +)
        switch content {
        case .inline(let bytes, _):
            let decoded = try ResponseText(bytes, of: response, for: parameters)
            (body, encoding, encodingError) = (decoded.text, decoded.encoding, decoded.problem)
            bodyBase64 = decoded.text == nil ? Data(bytes).base64EncodedString() : nil
            file = nil
            self.bytes = bytes.count
        case .file(let reference):
            (body, bodyBase64, file) = (nil, nil, reference)
            bytes = Int(reference.bytes)
        case .withheldFile(let count):
            (file, bytes, withheld) = (nil, count, ["file"])
        }
        finalURL = response.redirects > 0 ? response.finalURL : nil
        durationMilliseconds = response.duration.milliseconds
        if secrets.isEmpty { return }
        // A charset can hide a secret in the bytes, and a job's 'encoding' can hide it in the text.
        if case .inline(_, let hasSecret) = content, hasSecret || encoding != nil && secrets.occur(in: body ?? "") {
            withheld = [body == nil ? "body_base64" : "body"]
            (body, bodyBase64) = (nil, nil)
        }
        for (name, values) in headers.sorted(by: { $0.key < $1.key })
        where try secrets.withhold([name] + values, as: "headers.\(secrets.redacting(name))", in: &withheld) {
            headers[name] = nil
        }
        try secrets.remove(&finalURL, as: "final_url", in: &withheld)
    }
}
