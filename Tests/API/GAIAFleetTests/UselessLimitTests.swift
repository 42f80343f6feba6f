import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

/// The schema of the built-in subsystems names their limits.
@Suite("Limits without an effect", .features(), .timeLimit(.minutes(30)))
struct UselessLimitTests {
    @Test("A limit that can never have an effect is refused")
    func refused() async throws {
        let limits: [(String, Bool)] = [
            ("api.all", false), ("network.bytes", false), ("network.host.*", false), ("network.connections", true),
            ("api.breaker.*", true), ("subsystem.test.*", true), ("type.test", true), ("subject.test", false),
        ]
        try await Ledger.with { ledger in
            for (name, isRate) in limits {
                let error = await #expect(throws: PostgresError.self) {
                    try await ledger.store.setLimit(name, rate: isRate ? 1 : nil, concurrency: isRate ? nil : 1)
                }
                #expect(error?.message.contains("no effect") == true, "\(name)")
            }
        }
    }

    @Test("A limit that has no effect so far is reported, until a handler asks for it")
    func reported() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.remember([NoopParameters.definition])
            for (name, words) in [
                ("test", "subsystem.test"), ("gaia.noop.v1", "type.gaia.noop.v1"),
                ("subsystem.tset", "no subsystem 'tset'"),
                ("type.gaia.nope.v1", "no type"), ("smtp", "no handler"), ("subsystem.test", nil), ("type.gaia.*", nil),
                ("type.test.any.v1", nil), ("subject.test.*", nil), ("api.host.*", nil),
            ] as [(String, String?)] {
                try await ledger.store.setLimit(name, rate: 1)
                let warning = try await ledger.store.limitWarning(name)
                #expect(
                    words.map { warning?.contains($0) == true } ?? (warning == nil), "\(name): \(warning ?? "none")")
            }
            let units = UnitsRequest(name: "smtp", first: 1, wait: .zero, more: 0, unused: 0)
            _ = try await ledger.store.takeUnits([units], by: ledger.worker())
            #expect(try await ledger.store.limitWarning("smtp") == nil)
            try await ledger.store.setLimit("smtp", rate: nil, concurrency: 1)
            #expect(try await ledger.store.limits().first { $0.name == "smtp" }?.warning?.contains("a permit") == true)
        }
    }
}
