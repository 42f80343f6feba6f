import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

@Suite("A parent that an application has locked", .timeLimit(.minutes(30)))
struct LockedParentTests {
    @Test("A plain job enqueues a child while another transaction has locked it, and its success releases the child")
    func enqueuesWhileLocked() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            let ledger = family.ledger
            let owned = try await ledger.own("p", by: family.owner)
            try await family.expect("select key from gaia.job where is_plain", is: ["p"])
            try await ledger.pool.withConnection { service in
                try await service.script("begin; select from gaia.job where key = 'p' for no key update")
                try await ledger.pool.script(
                    """
                    set local lock_timeout = '1ms';
                    select gaia.fan_out(
                        'test', 'p', \(owned.token), null, '[{"type":"test.do.v1","key":"c","payload":{}}]', '[]', null, null, false)
                    """)
                try await service.script("rollback")
            }
            try await family.expect("select key from gaia.job where waits_for = 'jobs'", is: ["c"])
            _ = try await ledger.complete("p", owned, .succeed(output: "1"))
            // We leave out the periodic review, which would hide a lost wake-up.
            try await ledger.pool.script("select gaia.follow_wakes(1000) from generate_series(1, 4)")
            try await family.expect("select key from gaia.job where waits_for = 'jobs'", is: [])
        }
    }
}
