import FleetModel
import RootedFiles

/// The parameters of `api.batch.v1`.
package struct BatchParameters: JobParameters {
    package static let type: JobType = "api.batch.v1"
    package static let outputSchema = JSONSchema.inferred(from: BatchOutput.self)

    /// When the batch as a whole succeeds.
    package enum Requirement: String, Codable, Sendable, CaseIterable {
        /// At least one call succeeded.
        case any
        /// Each call succeeded.
        case all
    }

    /// 1 to 500 calls, with the parameters of `api.request.v1`.
    package var calls: [RequestParameters]
    /// How many calls run at the same time, 1 to 64; 8 when absent.
    package var concurrency: Int?
    /// `any` when absent.
    package var require: Requirement?
    /// The response headers that the output keeps; `content-type` when absent.
    package var keepHeaders: [String]?

    enum CodingKeys: String, CodingKey {
        case calls, concurrency, require
        case keepHeaders = "keep_headers"
    }

    package static let callsMax = 500
    package static let concurrencyDefault = 8
    package static let concurrencyMax = 64
    package static let keepHeadersMax = 16
    /// The time limit for one attempt.
    package static let timeout = Duration.seconds(15 * 60)

    package static let schema = JSONSchema.object(
        [
            "calls": .array(
                of: RequestParameters.schema,
                description: "1 to \(callsMax) calls, with the parameters of api.request.v1"),
            "concurrency": .integer(
                description: "how many calls run at the same time; \(concurrencyDefault) when absent", min: 1,
                max: concurrencyMax),
            "require": .string(
                description: "which calls must succeed for the batch to succeed: any (when absent) or all",
                values: Requirement.allCases.map(\.rawValue)),
            "keep_headers": .array(
                of: .string(),
                description:
                    "response headers to keep in the output, at most \(keepHeadersMax); content-type when absent"),
        ], required: ["calls"], additional: false)

    package init(
        calls: [RequestParameters], concurrency: Int? = nil, require: Requirement? = nil, keepHeaders: [String]? = nil
    ) {
        self.calls = calls
        self.concurrency = concurrency
        self.require = require
        self.keepHeaders = keepHeaders
    }

    package func validate() throws(InvalidParameters) {
        guard (1...Self.callsMax).contains(calls.count) else {
            throw InvalidParameters("'calls' must have 1 to \(Self.callsMax) calls, but has \(calls.count)")
        }
        if let concurrency, !(1...Self.concurrencyMax).contains(concurrency) {
            throw InvalidParameters("'concurrency' must be from 1 to \(Self.concurrencyMax)")
        }
        if let keepHeaders, keepHeaders.count > Self.keepHeadersMax {
            throw InvalidParameters("'keep_headers' must name at most \(Self.keepHeadersMax) headers")
        }
        for (index, call) in calls.enumerated() {
            do throws(InvalidParameters) { try call.validate() } catch {
                throw InvalidParameters("call \(index) of 'calls': \(error)")
            }
        }
        let files = calls.compactMap(\.file)
        guard Set(files).count == files.count else {
            throw InvalidParameters("two of 'calls' name the same 'file'; give each its own")
        }
    }
}

/// The output of `api.batch.v1`.
package struct BatchOutput: Codable, Sendable {
    package let succeeded: Int
    package let failed: Int
    /// In the order of the parameters' calls.
    package let calls: [CallReport]
}

/// The result of one call of a batch: either `response` or `error`.
package struct CallReport: Codable, Sendable {
    package let response: RequestOutput?
    package let error: CallError?
}

/// Why one call of a batch failed.
package struct CallError: Codable, Sendable {
    /// `transient` and `throttled` calls can succeed if they are repeated, `permanent` ones cannot.
    package let kind: String
    package let code: String
    package let message: String
    /// For `throttled`: how long to wait before a retry.
    package let retryAfterMilliseconds: Int64?

    enum CodingKeys: String, CodingKey {
        case kind, code, message
        case retryAfterMilliseconds = "retry_after_ms"
    }

    init(_ failure: JobFailure) {
        kind = failure.kind.name
        code = failure.code
        message = String(failure.message.prefix(Self.messageCharactersMax))
        guard case .throttled(let pause) = failure.kind else {
            retryAfterMilliseconds = nil
            return
        }
        retryAfterMilliseconds = pause.milliseconds
    }

    /// Limited so that a batch in which every call failed fits into a result.
    static let messageCharactersMax = 500
}
