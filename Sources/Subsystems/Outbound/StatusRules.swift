import CurlClient
import FleetModel

/// What an HTTP status means that a job does not expect.
package enum StatusRules {
    /// The member `retry_status` of a job.
    package static let schema = JSONSchema.array(
        of: .integer(min: 202, max: 599),
        description: "statuses after which the job is retried, besides 408, 425, 429 and 5xx: 202, or 400 to 599")

    /// Other statuses are successes or redirects, which jobs handle themselves.
    package static func check(retried: [Int]?) throws(InvalidParameters) {
        guard (retried ?? []).allSatisfy({ $0 == 202 || (400...599).contains($0) }) else {
            throw InvalidParameters("'retry_status' can list only 202, and statuses from 400 to 599")
        }
    }

    /// - Parameters:
    ///   - pause: see ``CurlResponse/requestedPause``.
    ///   - retried: the job's `retry_status`.
    ///   - hasEffect: whether the request is a POST or a PATCH.
    package static func kind(of status: Int, retryAfter pause: Duration?, retried: [Int]?, hasEffect: Bool = false)
        -> JobFailure.Kind
    {
        let isRetried = retried?.contains(status) == true
        // Below 400 the server has accepted the request, and Retry-After only says when to ask for the result.
        if status < 400, hasEffect, !isRetried { return .permanent }
        if let pause { return pause > .zero ? .throttled(retryAfter: pause) : .transient }
        return isRetried || [408, 425, 429].contains(status) || status >= 500 ? .transient : .permanent
    }

    /// Whether a server that answers with this status may have executed the request. With 500, 502 or 504, it can have failed
    /// afterwards, or can still be at work behind a gateway.
    package static func mayHaveExecuted(_ status: Int) -> Bool {
        status < 400 ? status != 307 && status != 308 : status >= 500 && status != 503
    }
}

extension CurlResponse {
    /// How long the server asks the client to wait. Zero if it sent `Retry-After` without a time in the future.
    package var requestedPause: Duration? {
        header("Retry-After").map { CurlResponse.retryAfter($0, responseDate: header("Date")) ?? .zero }
    }

    /// How long a ``HostPause`` lasts, if the job does not expect this response.
    package var hostPause: Duration? { requestedPause.flatMap { status >= 400 && $0 > .zero ? $0 : nil } }
}
