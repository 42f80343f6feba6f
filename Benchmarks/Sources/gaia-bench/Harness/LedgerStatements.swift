import FleetModel
import FleetStore
import PostgresClient

/// The size of the job table.
struct LedgerSize: Sendable, Codable {
    let jobs, tableBytes, indexBytes: Int
}

extension FleetStore {
    /// Enqueues no-op jobs by SQL in one transaction, with numbered keys.
    func enqueueNoops(keys: String, _ numbers: Range<Int>) async throws {
        _ = try await pool.execute(
            PostgresStatement(
                name: "gaia-enqueue-noops",
                sql: """
                    select count(gaia.enqueue('\(NoopParameters.type)', '{}', $1 || n)) from generate_series($2, $3) n
                    """), [.text(keys), .int64(Int64(numbers.lowerBound)), .int64(Int64(numbers.upperBound - 1))])
    }

    /// Enqueues a job like any other program with a database connection.
    func enqueueBySQL(_ parameters: NoopParameters, key: String) async throws {
        let job = try Job(parameters, key: key)
        try await pool.execute(
            PostgresStatement(name: "bench-enqueue-one", sql: "select gaia.enqueue($1, $2::jsonb, $3)"),
            [.text(job.type.name), .text(String(decoding: job.payload, as: UTF8.self)), .text(key)])
    }

    /// Whether the leader has any dependency left to review.
    func hasOpenDependencies() async throws -> Bool {
        try await pool.execute(
            PostgresStatement(
                name: "bench-open-dependencies",
                sql:
                    "select exists (select from gaia.dependency where state in ('waiting', 'blocked') or progress = 'busy')"
            )
        ).single().get(0)
    }

    /// Adds a queued no-op job that has no message.
    func addLostNoop(key: String) async throws {
        try await pool.execute(
            PostgresStatement(
                name: "gaia-lost-noop",
                sql: """
                    select gaia.queue_jobs(array[subsystem], array[key], has_message => true)::text
                    from gaia.insert_jobs(array[gaia.new_job('gaia', $1, '\(NoopParameters.type)', '{}', null, 'queued')])
                    """), [.text(key)])
    }

    /// The version of the server, such as `15.14 (Debian 15.14-0+deb12u1)`.
    func serverVersion() async throws -> String {
        try await pool.execute(PostgresStatement(name: "gaia-version", sql: "show server_version")).single().get(0)
    }

    func ledgerSize() async throws -> LedgerSize {
        let row = try await pool.execute(
            PostgresStatement(
                name: "bench-size",
                sql:
                    "select pg_table_size('gaia.job') as table_bytes, pg_indexes_size('gaia.job') as index_bytes, count(*) as jobs from gaia.job"
            )
        ).single()
        return LedgerSize(
            jobs: Int(try row.get("jobs", as: Int64.self)), tableBytes: Int(try row.get("table_bytes", as: Int64.self)),
            indexBytes: Int(try row.get("index_bytes", as: Int64.self)))
    }

    /// When the succeeded jobs with this key prefix ended: seconds since 1970, in order.
    func endsOfJobs(keyPrefix: String) async throws -> [Double] {
        try await pool.execute(
            PostgresStatement(
                name: "bench-ends",
                sql:
                    "select extract(epoch from finished_at)::float8 from gaia.job where state = 'succeeded' and starts_with(key, $1) order by 1"
            ), [.text(keyPrefix)]
        ).map { try $0.get(0) }
    }

    /// How many jobs with this key prefix have succeeded.
    func countJobs(keyPrefix: String) async throws -> Int {
        Int(
            try await pool.execute(
                PostgresStatement(
                    name: "bench-count",
                    sql: "select count(*) from gaia.job where state = 'succeeded' and starts_with(key, $1)"),
                [.text(keyPrefix)]
            ).single().get(0, as: Int64.self))
    }
}

/// Two statements that claim and complete jobs, for a benchmark loop that does nothing else. They use either the fleet's own
/// tables or the smallest possible table. `claim` takes keys ($1) and returns them with their tokens; `complete` takes keys and
/// tokens, and also the places ($3) if `claim` returns any.
struct FloorStatements: Sendable {
    let claim, complete: String

    /// For the table of ``FleetStore/makeBareTable()``, which has only a key, a state and a token.
    static let bare = FloorStatements(
        claim: """
            insert into public.floor as f (key, state, token) select key, 'running', 1 from unnest($1::text[]) key order by key
            on conflict (key) do update set state = 'running', token = f.token + 1 where f.state <> 'succeeded'
            returning key, token
            """,
        complete: """
            update public.floor f set state = 'succeeded', finished_at = now()
            from unnest($1::text[], $2::int8[]) as o (key, token) where f.key = o.key and f.token = o.token returning 1
            """)
}

extension FleetStore {
    func makeBareTable() async throws {
        try await pool.script(
            """
            create table if not exists public.floor (
                key text primary key, state text not null, token bigint not null, finished_at timestamptz
            ) with (fillfactor = 45)
            """)
    }

    /// - Returns: the fleet's own statements, for a worker that is added for them. Its lease lasts a day, unless a dispatcher
    ///   finds the worker dead.
    func floorStatements() async throws -> FloorStatements {
        let worker = try await pool.execute(
            PostgresStatement(
                name: "gaia-floor",
                sql: """
                    insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until)
                    values ('floor', 'floor', 1, 'floor', '{gaia}', 1, now() + interval '1 day') returning id, epoch
                    """)
        ).single()
        let (id, epoch): (Int64, Int32) = try (worker.get("id"), worker.get("epoch"))
        let type = NoopParameters.type.name
        func repeated(_ value: String) -> String { "array_fill(\(value), array[cardinality($1::text[])])" }
        let nothing = "'{}'::text[]"
        let claim = Self.filled(
            Self.claimAndCompleteSQL.claim,
            [
                "\(id)", "\(epoch)", "'{\(type),gaia,*}'::text[]", repeated("'gaia'::text"), "$1::text[]", nothing,
                nothing,
                repeated("'\(type)'::text"), repeated("'{}'::text"), nothing, nothing, nothing, nothing, nothing,
                repeated("10::int4"), repeated("true"), nothing, repeated("now()"),
            ])
        let complete = Self.filled(
            Self.claimAndCompleteSQL.complete,
            [
                repeated("'gaia'::text"), "$1::text[]", repeated("$2::int8"), "$3::tid[]", repeated("'null'::text"),
                "\(id)",
                "\(epoch)",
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
