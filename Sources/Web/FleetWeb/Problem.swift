import FleetModel
import HTTPTypes
import Hummingbird
import NIOCore

/// An error response, as `application/problem+json` (RFC 9457). `detail` says what to do.
struct Problem: Error, Sendable {
    let status: HTTPResponse.Status
    let detail: String
    /// Additional members of the JSON object.
    var members: [(name: StaticString, value: String)] = []
    /// The result for each job as JSON text, if no job of a list could be enqueued.
    var jobs: String?
    var headers: HTTPFields = [:]

    init(_ status: HTTPResponse.Status, _ detail: String) {
        self.status = status
        self.detail = detail
    }

    var response: Response {
        var json = JSONWriter()
        json.beginObject()
        json.member("type", "about:blank")
        json.member("title", status.reasonPhrase)
        json.member("status", status.code)
        json.member("detail", detail)
        for (name, value) in members { json.member(name, value) }
        if let jobs { json.member("jobs", json: jobs) }
        json.endObject()
        return .json(status, json.bytes, headers, type: "application/problem+json")
    }

    // MARK: Common problems

    static func badRequest(_ detail: String) -> Problem { Problem(.badRequest, detail) }

    static func unauthorized(_ detail: String, error: String? = nil) -> Problem {
        var problem = Problem(.unauthorized, detail)
        problem.headers[.wwwAuthenticate] = "Bearer" + (error.map { " error=\"\($0)\"" } ?? "")
        return problem
    }

    static func tooLarge(_ detail: String) -> Problem { Problem(.contentTooLarge, detail) }

    /// A temporary problem: the broker or the database is unreachable, or a limit is reached.
    static func unavailable(_ detail: String) -> Problem {
        var problem = Problem(.serviceUnavailable, detail)
        problem.headers[.retryAfter] = String(retryAfterSeconds)
        return problem
    }

    /// How long clients should wait before they try again.
    private static let retryAfterSeconds = 2
}

extension Response {
    static func json(
        _ status: HTTPResponse.Status, _ bytes: [UInt8], _ headers: HTTPFields = [:], type: String = "application/json"
    ) -> Response {
        var headers = headers
        headers[.contentType] = type
        // A cached response could show an old state of the job.
        headers[.cacheControl] = "no-store"
        return Response(status: status, headers: headers, body: .init(byteBuffer: ByteBuffer(bytes: bytes)))
    }
}
