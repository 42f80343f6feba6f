/// Runs `parts` beside `main`, and cancels them when it has returned. If any of them throws, all others are cancelled.
package func runTogether(
    _ parts: [@Sendable () async throws -> Void], until main: @escaping @Sendable () async throws -> Void
) async throws {
    try await withThrowingTaskGroup(of: Bool.self) { group in
        for (index, part) in (parts + [main]).enumerated() {
            group.addTask {
                try await part()
                return index == parts.count
            }
        }
        for try await isMain in group where isMain { group.cancelAll() }
    }
}
