import FleetModel
import HTTPTypes
import Hummingbird
import NIOCore
import PostgresClient

/// An error response, as `application/problem+json` (RFC 9457). `detail` says what to do.
package struct Problem: Error, Sendable {
    package let status: HTTPResponse.Status
    /// For programs, such as `not_found`. It does not change when `detail` does.
    package var code: String
    package let detail: String
    /// Additional members of the JSON object.
    package var members: [(name: StaticString, value: String)] = []
    /// Additional members whose values are JSON texts.
    package var documents: [(name: StaticString, json: String)] = []
    package var headers: HTTPFields = [:]

    /// - Parameter code: without one, it is the name of the status.
    package init(_ status: HTTPResponse.Status, code: String? = nil, _ detail: String) {
        self.status = status
        self.code = code ?? Self.codes[status.code] ?? status.reasonPhrase.lowercased().replacing(" ", with: "_")
        self.detail = detail
    }

    private static let codes = [413: "too_large", 422: "invalid", 500: "internal_error", 503: "unavailable"]

    package var response: Response {
        let json = JSONWriter.object { json in
            json.member("type", "about:blank")
            json.member("title", status.reasonPhrase)
            json.member("status", status.code)
            json.member("code", code)
            json.member("detail", detail)
            for (name, value) in members { json.member(name, value) }
            for (name, text) in documents { json.member(name, json: text) }
        }
        return .json(status, json.bytes, headers, type: "application/problem+json")
    }

    // MARK: Common problems

    package static func badRequest(_ detail: String) -> Problem { Problem(.badRequest, detail) }

    package static func unauthorized(_ detail: String, error: String? = nil) -> Problem {
        var problem = Problem(.unauthorized, detail)
        problem.headers[.wwwAuthenticate] = "Bearer" + (error.map { " error=\"\($0)\"" } ?? "")
        return problem
    }

    package static func tooLarge(_ detail: String) -> Problem { Problem(.contentTooLarge, detail) }

    /// The caller has reached a limit of its own.
    package static func tooMany(code: String? = nil, _ detail: String, retryAfter seconds: Int) -> Problem {
        var problem = Problem(.tooManyRequests, code: code, detail)
        problem.headers[.retryAfter] = String(seconds)
        return problem
    }

    /// A temporary problem: the broker or the database is unreachable, or a limit is reached.
    package static func unavailable(_ detail: String) -> Problem {
        var problem = Problem(.serviceUnavailable, detail)
        problem.headers[.retryAfter] = String(retryAfterSeconds)
        return problem
    }

    /// How long clients should wait before they try again.
    private static let retryAfterSeconds = 2
}

extension Response {
    package static func json(
        _ status: HTTPResponse.Status, _ bytes: [UInt8], _ headers: HTTPFields = [:], type: String = "application/json"
    ) -> Response {
        json(status, ByteBuffer(bytes: bytes), headers, type: type)
    }

    /// All responses with the same buffer share its memory.
    package static func json(
        _ status: HTTPResponse.Status, _ body: ByteBuffer, _ headers: HTTPFields = [:],
        type: String = "application/json"
    ) -> Response {
        var headers = headers
        headers[.contentType] = type
        // A cached response could show an old state of the job.
        headers[.cacheControl] = "no-store"
        return Response(status: status, headers: headers, body: .init(byteBuffer: body))
    }
}

extension HTTPResponse.Status {
    /// 207, from WebDAV: the response has several results.
    package static var multiStatus: Self { .init(code: 207, reasonPhrase: "Multi-Status") }
}

extension PostgresError {
    /// Whether the server or the connection failed, and not the statement.
    var isOutage: Bool {
        switch kind {
        case .connectionLost, .outcomeUnknown, .unavailable, .acquireTimeout, .timeout, .closed, .cancelled: true
        case .server: isTransient
        case .decoding, .invalidConfiguration: false
        }
    }
}
