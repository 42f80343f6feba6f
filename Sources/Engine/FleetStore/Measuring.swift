import FleetModel
import PostgresClient

/// The size of the job table.
package struct LedgerSize: Sendable, Codable {
    package let jobs, tableBytes, indexBytes: Int
}

/// For `gaia bench`.
extension FleetStore {
    /// Adds finished jobs, half of them at least a week old.
    ///
    /// - Parameters:
    ///   - first: how many were added before.
    ///   - progress: called with the number of jobs added so far.
    package func fill(finished count: Int, after first: Int = 0, progress: (Int) -> Void) async throws {
        let step = 100_000
        for start in stride(from: first + 1, through: first + count, by: step) {
            progress(start - 1)
            let end = min(start + step - 1, first + count)
            _ = try await pool.execute(SQL.fill, [.int64(Int64(start)), .int64(Int64(end))])
        }
        if count > 0 { try await pool.script("vacuum analyze gaia.job") }
    }

    /// Discards the first jobs that ``fill(finished:after:progress:)`` has added.
    package func discardFilled(_ count: Int) async throws {
        for start in stride(from: 1, through: count, by: 1_000) {
            try await pool.execute(SQL.fillDiscarded, [.int64(Int64(start)), .int64(Int64(min(start + 999, count)))])
        }
        try await pool.script("vacuum analyze gaia.discarded_job")
    }

    /// Enqueues no-op jobs by SQL in one transaction, with numbered keys.
    package func enqueueNoops(keys: String, _ numbers: Range<Int>) async throws {
        _ = try await pool.execute(
            PostgresStatement(
                name: "gaia-enqueue-noops",
                sql: """
                    select count(gaia.enqueue('\(NoopParameters.type)', '{}', $1 || n)) from generate_series($2, $3) n
                    """), [.text(keys), .int64(Int64(numbers.lowerBound)), .int64(Int64(numbers.upperBound - 1))])
    }

    /// Adds a queued no-op job that has no message.
    package func addLostNoop(key: String) async throws {
        try await pool.execute(
            PostgresStatement(
                name: "gaia-lost-noop",
                sql: """
                    insert into gaia.job (subsystem, key, type, state, attempts_max, payload, payload_hash, message_seen_at)
                    values ('gaia', $1, '\(NoopParameters.type)', 'queued', 0, '{}', sha256('{}'), now())
                    """), [.text(key)])
    }

    package func hasOpenDependencies() async throws -> Bool { try await pool.execute(SQL.dependencyOpen).only().get(0) }

    /// The version of the server, such as `15.14 (Debian 15.14-0+deb12u1)`.
    package func serverVersion() async throws -> String {
        try await pool.execute(PostgresStatement(name: "gaia-version", sql: "show server_version")).only().get(0)
    }

    package func ledgerSize() async throws -> LedgerSize {
        let row = try await pool.execute(SQL.ledgerSize).only()
        return LedgerSize(
            jobs: Int(try row.get("jobs", as: Int64.self)), tableBytes: Int(try row.get("table_bytes", as: Int64.self)),
            indexBytes: Int(try row.get("index_bytes", as: Int64.self)))
    }

    /// When the succeeded jobs with this key prefix ended: seconds since 1970, in order.
    package func endsOfJobs(keyPrefix: String) async throws -> [Double] {
        try await pool.execute(SQL.endsDone, [.text(keyPrefix)]).map { try $0.get(0) }
    }

    /// How many jobs with this key prefix have succeeded.
    package func countJobs(keyPrefix: String) async throws -> Int {
        Int(try await pool.execute(SQL.countDone, [.text(keyPrefix)]).only().get(0, as: Int64.self))
    }
}

/// Two statements that claim and complete jobs, for a benchmark loop that does nothing else. They use either the fleet's own
/// tables or the smallest possible table. `claim` takes keys ($1) and returns them with their tokens; `complete` takes keys and
/// tokens.
package struct FloorStatements: Sendable {
    package let claim, complete: String

    /// For the table of ``FleetStore/makeBareTable()``, which has only a key, a state and a token.
    package static let bare = FloorStatements(
        claim: """
            insert into floor as f (key, state, token) select key, 'running', 1 from unnest($1::text[]) key order by key
            on conflict (key) do update set state = 'running', token = f.token + 1 where f.state <> 'succeeded'
            returning key, token
            """,
        complete: """
            update floor f set state = 'succeeded', finished_at = now()
            from unnest($1::text[], $2::int8[]) as o (key, token) where f.key = o.key and f.token = o.token returning 1
            """)
}

extension FleetStore {
    package func makeBareTable() async throws {
        try await pool.script(
            """
            create table if not exists floor (
                key text primary key, state text not null, token bigint not null, finished_at timestamptz
            ) with (fillfactor = 45)
            """)
    }

    /// - Returns: the fleet's own statements, for a worker that is added for them. Its lease lasts a day, unless a dispatcher
    ///   finds the worker dead.
    package func floorStatements() async throws -> FloorStatements {
        let worker = try await pool.execute(
            PostgresStatement(
                name: "gaia-floor",
                sql: """
                    insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until)
                    values ('floor', 'floor', 1, 'floor', '{gaia}', 1, now() + interval '1 day') returning id, epoch
                    """)
        ).only()
        let (id, epoch): (Int64, Int32) = try (worker.get("id"), worker.get("epoch"))
        let type = NoopParameters.type.name
        func repeated(_ value: String) -> String { "array_fill(\(value), array[cardinality($1::text[])])" }
        let nothing = repeated("null::text")
        let claim = Self.filled(
            SQL.claim.sql,
            [
                "\(id)", "\(epoch)",
                repeated("'gaia'::text"), "$1::text[]", repeated("'\(type)'::text"), repeated("'{}'::text"), nothing,
                nothing, nothing, nothing, nothing, repeated("10::int4"), repeated("null::int8"), repeated("true"),
                nothing,
                repeated("false"),
            ])
        let complete = Self.filled(
            SQL.complete.sql,
            [
                repeated("'gaia'::text"), "$1::text[]", "$2::int8[]", repeated("'succeeded'::text"),
                repeated("'null'::text"), nothing, repeated("null::int8"), repeated("true"),
                repeated("\(id)::int8"), repeated("\(epoch)::int4"),
            ])
        return FloorStatements(claim: claim, complete: complete)
    }

    /// Replaces the parameters of a statement, with their casts, by expressions.
    private static func filled(_ sql: String, _ expressions: [String]) -> String {
        var text = ""
        var rest = sql[...]
        while let dollar = rest.firstIndex(of: "$") {
            text += rest[..<dollar]
            rest = rest[rest.index(after: dollar)...]
            let digits = rest.prefix { $0.isNumber }
            guard let number = Int(digits), expressions.indices.contains(number - 1) else {
                text += "$"
                continue
            }
            rest = rest[digits.endIndex...]
            if rest.hasPrefix("::") {
                rest = rest.dropFirst(2).drop { $0.isLetter || $0.isNumber || $0 == "[" || $0 == "]" }
            }
            text += expressions[number - 1]
        }
        return text + rest
    }
}
