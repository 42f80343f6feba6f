import AMQPClient

extension AMQPPublisher {
    /// Runs the publisher while `body` uses it, and then closes it.
    package func runDuring<Value>(_ body: () async throws -> Value) async throws -> Value {
        async let running: Void = run()
        let result: Result<Value, any Error>
        do { result = .success(try await body()) } catch { result = .failure(error) }
        await close()
        // The publisher's own error, such as a wrong password, says more than a message that was not sent.
        try await running
        return try result.get()
    }
}
