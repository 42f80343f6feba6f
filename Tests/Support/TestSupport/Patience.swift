/// A condition did not become true in time.
package struct WaitTimeout: Error, CustomStringConvertible {
    package let description: String
    package init(_ description: String) { self.description = description }
}

/// How long a test waits for something that usually happens at once. It is very long, because the machine can be busy, and only
/// failing tests wait that long.
package let testTimeout: Duration = .seconds(240)

/// For a time limit of the product that must not fire. It is longer than any test may take, so a test that depends on it fails.
package let noTimeLimit: Duration = .seconds(3_600)

/// For a time limit of the product that must fire, but also limits the steps before the one that is tested. Repeats the attempt
/// with twice the limit until the machine was fast enough for those steps.
///
/// - Parameter attempt: returns false if the limit fired too early.
/// - Throws: ``WaitTimeout`` if even a very long limit is too short, or the error of the attempt.
package func withRisingLimit(
    from first: Duration, until what: String, isolation: isolated (any Actor)? = #isolation,
    _ attempt: (Duration) async throws -> Bool
) async throws {
    var limit = first
    while try await !attempt(limit) {
        guard limit < .seconds(30) else { throw WaitTimeout("a limit of \(limit) was not enough for '\(what)'") }
        limit *= 2
    }
}

/// Polls until the condition is true. For changes in other processes that cannot be awaited in another way, such as a row or the
/// length of a queue.
///
/// - Throws: ``WaitTimeout``, or the error of the condition.
package func eventually(
    _ what: String, within limit: Duration = testTimeout, isolation: isolated (any Actor)? = #isolation,
    _ condition: () async throws -> Bool
) async throws {
    try await eventually(what, within: limit) { try await condition() ? true : nil as Bool? }
}

/// Polls until the question returns a value.
@discardableResult
package func eventually<Value>(
    _ what: String, within limit: Duration = testTimeout, isolation: isolated (any Actor)? = #isolation,
    _ question: () async throws -> Value?
) async throws -> Value {
    let begin = ContinuousClock.now
    while true {
        if let answer = try await question() { return answer }
        let waited = ContinuousClock.now - begin
        guard waited < limit else {
            throw WaitTimeout("timed out after \(limit) waiting for '\(what)'")
        }
        // Questions cost processor time, which the awaited work needs too.
        try await Task.sleep(for: min(.milliseconds(10) + waited / 10, .milliseconds(200)))
    }
}
