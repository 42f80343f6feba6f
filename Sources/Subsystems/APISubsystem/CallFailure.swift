import CurlClient
import FleetModel
import Outbound
import RootedFiles

extension JobFailure {
    /// The failure of a call without a complete response.
    init(_ error: CurlError) {
        switch error.kind {
        case .cancelled: self.init(CancellationError())
        case .closed:
            self.init(.transient, code: error.kind.code, message: "the worker stopped during the call")
        case .addressRefused where !error.isAimedAtProxy:
            self.init(
                .permanent, code: error.kind.code,
                message: "\(error.message); if jobs should reach it, add it to api.allow")
        default:
            self.init(
                error.isTransient ? .transient : .permanent, code: error.kind.code, message: error.description)
        }
    }

    /// The failure of a call whose body is too large.
    init(_ error: ResponseBody.TooLarge, isFile: Bool) {
        self.init(
            .permanent, code: "api.response-too-large",
            message: isFile
                ? "the response body is larger than \(error.bytesMax) bytes, the limit for files"
                : "the response body is larger than \(error.bytesMax) bytes, the limit for results (api.response_bytes); "
                    + "to write it to a file, set 'response' to file, and file.roots on the worker"
        )
    }

    /// The failure of a call whose body could not be written to a file, after the server has executed a request that must not be
    /// repeated.
    init(answeredButNotSaved error: FileError) {
        self.init(
            .unsafe, code: error.code,
            message:
                "the server executed the request, so it is not repeated, but the response could not be saved: \(error)")
    }

    /// The failure of a call that must not be repeated, and that the server may have executed.
    init(outcomeUnknown failure: JobFailure) {
        self.init(
            .unsafe, code: failure.code,
            message:
                "the server may have executed the request, so it is not repeated. If the server honours Idempotency-Key, "
                + "set 'idempotent' or api.idempotent_hosts. The cause: \(failure.message)")
    }

    /// The failure of a POST to a URL that has moved.
    init(movedTo url: CurlURL, status: Int, without secrets: UsedSecrets) {
        let place = secrets.redacting(url.origin + url.path).prefix(500)
        self.init(
            .permanent, code: "api.moved",
            message:
                "the server answered the POST with \(status), which says that the URL has moved to \(place). "
                + "Following that would send a GET without the body; put the new URL into 'url'")
    }

    /// The failure for an unexpected status.
    init(_ kind: Kind, status: Int, excerpt: [UInt8]) {
        let text = String(decoding: excerpt, as: UTF8.self).split(whereSeparator: \.isWhitespace).joined(separator: " ")
            .prefix(900)
        self.init(
            kind, code: "api.\(status)", message: "the server answered \(status)" + (text.isEmpty ? "" : ": \(text)"))
    }
}

extension CurlError.Kind {
    /// The error code in results.
    var code: String { self == .cancelled ? "cancelled" : "api.\(rawValue)" }
}
