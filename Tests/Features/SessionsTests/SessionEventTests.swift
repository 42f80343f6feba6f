import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PullWorkersFeature
import TestSupport
import Testing

@Suite("Events about sessions", .wholeProduct, .timeLimit(.minutes(30)))
struct SessionEventTests {
    @Test("Each registration and each claim has one event at its start and one at its end, however it ends")
    func facts() async throws {
        try await PullLedger.with { pull in
            func expect(_ events: String..., location: SourceLocation = #_sourceLocation) async throws {
                let found: String = try await pull.value(
                    """
                    with event as (delete from gaia.outbox returning *)
                    select coalesce(string_agg(
                        concat_ws(' ', data ->> 'session', substr(topic, 9), data ->> 'lesson', data ->> 'state'), ', ' order by id), '')
                    from event
                    """)
                #expect(found == events.joined(separator: ", "), sourceLocation: location)
            }
            try await pull.offer("task", lesson: "l")
            var ada = try await pull.session("ada")
            _ = try await pull.session("ada")
            try await expect("ada registered")
            for _ in 1...2 { _ = try await pull.claim(ada, request: "repeated") }
            try await expect("ada task-taken l")
            try await pull.expireLease(of: ada)
            try await expect("ada lost", "ada task-ended l queued")

            ada = try await pull.session("ada") { $0.previous = ada.owner.worker }
            _ = try await pull.claim(ada)
            try await expect("ada registered", "ada task-taken l")
            ada = try await pull.session("ada") { $0.continues = false }
            try await expect("ada lost", "ada task-ended l queued", "ada registered")

            let claim = try await pull.claim(ada).head()
            for _ in 1...2 { try await pull.settle(claim, by: ada) }
            for _ in 1...2 { try await pull.store.leave(ada) }
            try await expect("ada task-taken l", "ada task-ended l succeeded", "ada left")
        }
    }
}
