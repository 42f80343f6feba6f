import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import Testing

@Suite("The triggers of all features", .wholeProduct)
struct TriggerTests {
    @Test("No trigger runs for a plain job")
    func noTrigger() async throws {
        try await Ledger.with { ledger in
            let worker = try await ledger.worker()
            try await ledger.pool.script(
                """
                do $$
                declare
                    name text;
                begin
                    for name in select tgfoid::regproc from pg_trigger where tgrelid = 'gaia.job'::regclass loop
                        execute format('create or replace function %s() returns trigger language plpgsql as %L', name,
                            'begin raise exception ''the trigger % has run'', tg_name; end');
                    end loop;
                end $$
                """)
            let owned = try await ledger.own("k", by: worker)
            #expect(try await ledger.complete("k", owned, .succeed(output: "1")) != .fenced)
        }
    }
}
