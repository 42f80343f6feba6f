import HTTPTypes
import Hummingbird
import NIOCore

/// # DemoTarget
///
/// The HTTP server that the demo's jobs call. It is slow and sometimes fails, like a real service. The same seed gives the same
/// failures. It counts the effects, so that a run can prove that each job took effect once.
///
/// ```
/// POST /effect           with the header Idempotency-Key; the seed, the key and the attempt decide the outcome:
///     429, Retry-After: 1    at once, no effect
///     500                    no effect
///     500                    the effect was applied, but the caller does not know it and must repeat the request
///     200                    the effect was applied
/// GET /health            200 when it listens
/// ```
///
/// An effect is applied once per key, as payment providers do with an `Idempotency-Key`. `raw` counts the requests that reached
/// the effect, `effects` counts the keys, and `repeats` is the difference. If the fleet works, `effects` equals the number of
/// jobs.
package struct DemoTarget: LoopbackServer {
    /// The latency and the failures. The shares exclude each other, so their sum must be at most 1.
    package struct Behaviour: Sendable {
        /// How long a response takes, evenly distributed. A response with 429 comes at once.
        package var latencyMilliseconds: ClosedRange<Int> = 20...120
        /// The share of requests answered with 500 without an effect.
        package var failures = 0.05
        /// The share of requests answered with 429 and `Retry-After`.
        package var throttled = 0.02
        /// The share of requests answered with 500 after the effect was applied.
        package var failuresAfterEffect = 0.01
        package var retryAfterSeconds = 1
        /// The maximum number of keys. Requests with further keys are answered with 507.
        package var maxKeys = 1_000_000

        package init() {}

        /// Always answers with 200, and at once.
        package static var perfect: Behaviour {
            var behaviour = Behaviour()
            behaviour.latencyMilliseconds = 0...0
            (behaviour.failures, behaviour.throttled, behaviour.failuresAfterEffect) = (0, 0, 0)
            return behaviour
        }
    }

    package static let maxKeyBytes = 255
    package static let maxBodyBytes = 1 << 20

    private let ledger: EffectLedger

    /// - Parameter seed: the same seed gives the same outcome to the n-th request with a key, in any order of requests.
    /// - Precondition: the shares are not negative and their sum is at most 1, and the latency is not negative.
    package init(seed: UInt64, behaviour: Behaviour = Behaviour()) {
        let shares = [behaviour.failures, behaviour.throttled, behaviour.failuresAfterEffect]
        precondition(shares.allSatisfy { $0 >= 0 } && shares.reduce(0, +) <= 1, "the sum of the shares is at most 1")
        precondition(
            behaviour.latencyMilliseconds.lowerBound >= 0 && behaviour.maxKeys > 0,
            "the latency or the number of keys is invalid")
        ledger = EffectLedger(seed: seed, behaviour: behaviour)
    }

    /// The counts so far.
    package var counts: DemoCounts { ledger.counts }

    /// The keys whose effect was applied.
    package var appliedKeys: Set<String> { ledger.appliedKeys }

    package func makeRouter() -> Router<BasicRequestContext> {
        let router = Router()
        router.get("health") { _, _ in "ok\n" }
        router.get("page") { _, _ in
            EditedResponse(headers: [.contentType: "text/html"], response: "<title>Hello from the demo</title>")
        }
        router.post("effect") { [ledger] request, _ in
            // Read the body, so that the connection can be reused. A larger body is answered with 413.
            _ = try await request.body.collect(upTo: Self.maxBodyBytes)
            return try await Self.answer(request.headers[.idempotencyKey], ledger)
        }
        return router
    }

    private static func answer(_ key: String?, _ ledger: EffectLedger) async throws -> Response {
        guard let key, !key.isEmpty, key.utf8.count <= maxKeyBytes else {
            return text(
                .badRequest, "the header Idempotency-Key is required and must have 1 to \(maxKeyBytes) bytes\n")
        }
        let attempt: Attempt
        switch ledger.begin(key) {
        case .full(let keys):
            return text(
                .init(code: 507, reasonPhrase: "Insufficient Storage"),
                "the limit of \(keys) keys is reached; restart the server\n")
        case .attempt(let next): attempt = next
        }
        if case .throttled(let seconds) = attempt.outcome {
            var response = text(.tooManyRequests, "slow down\n")
            response.headers[.retryAfter] = String(seconds)
            return response
        }
        try await Task.sleep(for: .milliseconds(attempt.latencyMilliseconds))
        switch ledger.end(key, attempt) {
        case .failed: return text(.internalServerError, "simulated failure\n")
        case .applied(let isRepeat): return text(.ok, isRepeat ? "repeated\n" : "applied\n")
        }
    }

    private static func text(_ status: HTTPResponse.Status, _ text: String) -> Response {
        Response(
            status: status, headers: [.contentType: "text/plain; charset=utf-8"],
            body: .init(byteBuffer: ByteBuffer(string: text)))
    }
}

extension HTTPField.Name {
    fileprivate static let idempotencyKey = Self("Idempotency-Key")!  // a literal, and a token
    fileprivate static let retryAfter = Self("Retry-After")!  // the same
}
