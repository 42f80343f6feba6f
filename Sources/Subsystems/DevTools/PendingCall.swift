/// A command that waits for its answer. Resume it outside of any lock.
struct PendingCall {
    typealias Answer = Result<JSONSlice, DevToolsError>

    let method: String
    let session: String?
    let deadline: ContinuousClock.Instant
    let limit: Duration
    let continuation: CheckedContinuation<Answer, Never>

    func fail(_ reason: DevToolsError.Reason, _ words: String) {
        continuation.resume(returning: .failure(DevToolsError(reason, "\(method): \(words)")))
    }

    func answer(with message: Message, in bytes: [UInt8]) {
        guard let error = message.error else {
            return continuation.resume(returning: .success(message.result.map { JSONSlice(bytes, $0) } ?? .emptyObject))
        }
        struct Refusal: Decodable {
            var code: Int
            var message: String
        }
        guard let refusal = try? JSONSlice(bytes, error).decode(Refusal.self) else {
            // `try?`: it is an error in any case.
            return fail(.malformed, "the browser returned an error with an unexpected format")
        }
        fail(
            .refused(code: refusal.code, message: refusal.message),
            "the browser returned an error: \(refusal.message.prefix(300))")
    }
}
