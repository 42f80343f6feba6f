import GAIAFleetClient

// The snippets of docs/reference/swift-client.md that are not in its example. They are here to be compiled; `HandleTests` runs such code.

private struct Greet: JobParameters {
    static let type: JobType = "greeter.greet.v1"
    var name: String
}

private protocol Connection {
    func execute(_ sql: String, parameters: [String]) async throws
}

private func sendInTransaction(_ client: FleetClient, _ connection: some Connection) async throws -> JobIdentity {
    let handle = try await client.send(Greet(name: "Ada"), key: "greet-ada") { sql, job in
        try await connection.execute(sql, parameters: [job])  // your driver, on the connection of your transaction
    }
    return handle.identity
}

private func operate(_ client: FleetClient) async throws {
    let job = client.handle(Greet.self, key: "greet-ada")  // or the handle from send
    if try await job.status()?.state == .discarded { try await job.retry() }
    try await client.handle(run: "import-may").cancel(reason: "wrong file")
}
