import AMQPClient
import FleetDispatcher
import FleetStore
import Testing

/// The part of the product that a test's database, broker and dispatchers have. Without this trait, that is only the engine.
///
/// FeatureTestKit has the others: `@Suite("…", .features("memory"))`, and `.wholeProduct` for a test that runs `gaia`.
package struct Needs: SuiteTrait, TestTrait, TestScoping {
    package typealias Duties = @Sendable (DutyContext) throws -> [Duty]

    @TaskLocal package static var current = Needs(name: "engine", schemas: [.engine])

    /// Tests with the same name get copies of the same database.
    let name: String
    let schemas: [Schema]
    let duties: Duties
    let topology: AMQPTopology

    package init(
        name: String, schemas: [Schema], duties: @escaping Duties = { _ in [] }, topology: AMQPTopology = AMQPTopology()
    ) {
        (self.name, self.schemas, self.duties, self.topology) = (name, schemas, duties, topology)
    }

    package var isRecursive: Bool { true }

    package func provideScope(
        for _: Test, testCase _: Test.Case?, performing function: @Sendable () async throws -> Void
    ) async throws {
        try await Self.$current.withValue(self) { try await function() }
    }
}
