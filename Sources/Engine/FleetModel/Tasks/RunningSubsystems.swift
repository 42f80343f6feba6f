extension [any Subsystem] {
    /// Runs `body` while the subsystems do their background work. Then it stops and closes one after the other, so that a
    /// subsystem can use the later ones until it is closed.
    package func running(_ body: () async throws -> Void) async throws {
        guard let last else { return try await body() }
        try await [last].closing {
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { await last.run() }
                defer { group.cancelAll() }
                try await Array(dropLast()).running(body)
            }
        }
    }

    /// Runs `body`, and then closes the subsystems in their order, also if it throws.
    package func closing<Value>(_ body: () async throws -> Value) async throws -> Value {
        try await withCleanup(body, cleanup: { for subsystem in self { await subsystem.close() } })
    }
}
