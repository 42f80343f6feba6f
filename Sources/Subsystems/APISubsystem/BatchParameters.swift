import FleetModel
import RootedFiles

/// The parameters of `api.batch.v1`.
public struct BatchParameters: JobParameters {
    public static let type: JobType = "api.batch.v1"
    public static let outputSchema = JSONSchema.inferred(from: BatchOutput.self)

    /// When the batch as a whole succeeds.
    public enum Requirement: String, Codable, Sendable, CaseIterable {
        /// At least one call succeeded.
        case any
        /// Each call succeeded.
        case all
    }

    /// 1 to 500 calls, with the parameters of `api.request.v1`.
    public var calls: [RequestParameters]
    /// How many calls run at the same time, 1 to 64; 8 when absent.
    public var concurrency: Int?
    /// `any` when absent.
    public var require: Requirement?
    /// The response headers that the output keeps; `content-type` when absent.
    public var keepHeaders: [String]?

    enum CodingKeys: String, CodingKey {
        case calls, concurrency, require
        case keepHeaders = "keep_headers"
    }

    public static let callsMax = 500
    public static let concurrencyDefault = 8
    public static let concurrencyMax = 64
    public static let keepHeadersMax = 16
    /// The time limit for one attempt.
    public static let timeout = Duration.seconds(15 * 60)

    public static let schema = JSONSchema.object(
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
        ], required: ["calls"])

    public init(
        calls: [RequestParameters], concurrency: Int? = nil, require: Requirement? = nil, keepHeaders: [String]? = nil
    ) {
        self.calls = calls
        self.concurrency = concurrency
        self.require = require
        self.keepHeaders = keepHeaders
    }

    public func validate() throws(InvalidParameters) {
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
public struct BatchOutput: Codable, Sendable {
    public let succeeded: Int
    public let failed: Int
    /// In the order of the parameters' calls.
    public let calls: [CallReport]
}

/// The result of one call of a batch: either `response` or `error`.
public struct CallReport: Codable, Sendable {
    public let response: RequestOutput?
    public let error: CallError?
}

/// Why one call of a batch failed.
public struct CallError: Codable, Sendable {
    /// `transient` and `throttled` calls can succeed if they are repeated, `permanent` ones cannot.
    public let kind: String
    public let code: String
    public let message: String
    /// For `throttled`: how long to wait before a retry.
    public let retryAfterMilliseconds: Int64?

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
