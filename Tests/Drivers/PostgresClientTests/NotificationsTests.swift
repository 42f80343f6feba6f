import PostgresClient
import SystemThreads
import TestSupport
import Testing

@Suite("Notifications and dedicated connections")
struct NotificationsTests {
    /// Runs `body` with a running listener, and closes it afterwards.
    private func withListener(
        _ url: String, _ channels: [String], limit: Int = 1024, _ body: (PostgresListener) async throws -> Void
    ) async throws {
        var configuration = try patientConfiguration(url)
        configuration.maxBufferedNotifications = limit
        configuration.backoff = ReconnectBackoff(initial: .milliseconds(10), max: .milliseconds(50))
        let listener = PostgresListener(configuration: configuration, channels: channels, logger: quietLogger())
        async let running: Void = listener.run()
        let result = await Result { () async throws in try await body(listener) }
        await listener.close()
        try await running
        try result.get()
    }

    @Test("Notifications arrive with channel and payload after a reconnected event, and close() ends the sequence")
    func heard() async throws {
        try await withDatabase { pool, url in
            var reader: PostgresNotifications.AsyncIterator?
            try await withListener(url, ["jobs", "Odd \"name\""]) { listener in
                var iterator = listener.notifications.makeAsyncIterator()
                #expect(await iterator.next() == .reconnected)
                try await pool.script("notify jobs, 'one'")
                #expect(await iterator.next() == .message(channel: "jobs", payload: "one"))
                try await pool.execute(sql("select pg_notify('Odd \"name\"', 'grüezi')"))
                #expect(await iterator.next() == .message(channel: "Odd \"name\"", payload: "grüezi"))
                reader = iterator
            }
            #expect(await reader?.next() == nil)
        }
    }

    @Test("A listener reconnects after its backend was killed, and reports it")
    func reconnected() async throws {
        try await withDatabase { pool, url in
            try await withListener(url, ["jobs"]) { listener in
                var iterator = listener.notifications.makeAsyncIterator()
                #expect(await iterator.next() == .reconnected)
                try await pool.execute(
                    sql(
                        "select pg_terminate_backend(pid) from pg_stat_activity where query like 'LISTEN%' and datname = current_database()"
                    ))
                #expect(await iterator.next() == .reconnected)
                try await pool.script("notify jobs, 'again'")
                #expect(await iterator.next() == .message(channel: "jobs", payload: "again"))
            }
        }
    }

    @Test("Notifications that a slow reader missed are replaced by one lagged event")
    func lagged() async throws {
        try await withDatabase { pool, url in
            try await withListener(url, ["jobs"], limit: 10) { listener in
                var iterator = listener.notifications.makeAsyncIterator()
                #expect(await iterator.next() == .reconnected)
                var heard: [PostgresNotification] = []
                // On a busy machine the notifications may arrive too slowly to overflow the buffer.
                for _ in 0..<100 where !heard.contains(.lagged) {
                    heard = []
                    try await pool.execute(sql("select pg_notify('jobs', g::text) from generate_series(1, 95) g"))
                    try await pool.script("notify jobs, 'last'")
                    repeat {
                        heard.append(try #require(await iterator.next()))
                        // The last one can be among those that were dropped.
                        if heard.last == .lagged { try await pool.script("notify jobs, 'last'") }
                    } while heard.last != .message(channel: "jobs", payload: "last")
                }
                #expect(heard.contains(.lagged))
                #expect(heard.count <= 96)
            }
        }
    }

    @Test("A reader gets nil when its task is cancelled")
    func cancelledReader() async throws {
        try await withListener(try sharedServerURL(), ["nothing_ever"]) { listener in
            var first = listener.notifications.makeAsyncIterator()
            #expect(await first.next() == .reconnected)
            let heard = await withTaskGroup(of: PostgresNotification?.self) { group in
                group.addTask {
                    var iterator = listener.notifications.makeAsyncIterator()
                    return await iterator.next()
                }
                group.cancelAll()
                return await group.next() ?? .lagged
            }
            #expect(heard == nil)
        }
    }

    @Test("When the backend is killed, closed() returns the error and the advisory lock is released at once")
    func dedicatedKilled() async throws {
        try await withDatabase { pool, url in
            let dedicated = PostgresDedicated(configuration: try patientConfiguration(url), logger: quietLogger())
            let session = try await dedicated.connect()
            try await session.execute(sql("select pg_advisory_lock(5)"))
            #expect(try await pool.execute(sql("select pg_try_advisory_lock(5)")).single().get(0) == false)
            #expect(try await failure { try await dedicated.connect() }.kind == .invalidConfiguration)
            async let closed = dedicated.closed()
            try await pool.terminate(session.backendProcessID())
            #expect(await closed?.kind == .connectionLost)
            try await eventually("the lock is free") {
                try await pool.execute(sql("select pg_try_advisory_xact_lock(5)")).single().get(0)
            }
            #expect(try await failure { try await session.execute(sql("select 1")) }.kind == .connectionLost)
            let again = try await dedicated.connect()
            #expect(try await again.execute(sql("select 1")).single().get(0) == 1)
            await dedicated.close()
        }
    }

    @Test("close() releases the lock at once, even while a statement runs, and closed() returns nil")
    func dedicatedClosed() async throws {
        try await withDatabase { pool, url in
            let dedicated = PostgresDedicated(configuration: try patientConfiguration(url), logger: quietLogger())
            let session = try await dedicated.connect()
            try await session.execute(sql("select pg_advisory_lock(6)"))
            async let closed = dedicated.closed()
            await dedicated.close()
            #expect(await closed == nil)
            try await eventually("the lock is free") {
                try await pool.execute(sql("select pg_try_advisory_xact_lock(6)")).single().get(0)
            }
        }
    }

    /// The refusal may arrive before or after the caller is queued.
    @Test("connect() throws the reason, however early the connection is refused")
    func dedicatedRefused() async throws {
        // Nothing listens on port 1, because only root may use it.
        let configuration = try PostgresConfiguration(url: "postgresql://nobody@127.0.0.1:1/none")
        try await withThrowingDiscardingTaskGroup { group in
            for _ in 0..<8 {
                group.addTask {
                    let dedicated = PostgresDedicated(configuration: configuration, logger: quietLogger())
                    for _ in 0..<200 {
                        let error = try await failure { _ = try await dedicated.connect() }
                        try #require(error.kind == .unavailable && error.isTransient, "\(error)")
                    }
                }
            }
        }
    }

    @Test("A silent dedicated connection is checked and stays open")
    func probed() async throws {
        var configuration = try patientConfiguration(try sharedServerURL())
        configuration.probeInterval = .milliseconds(20)
        let dedicated = PostgresDedicated(configuration: configuration, logger: quietLogger())
        let session = try await dedicated.connect()
        let process = session.backendProcessID()
        try await withPool(try sharedServerURL(), size: 1) { pool in
            try await eventually("a probe was seen") {
                try await !pool.execute(
                    sql("select 1 from pg_stat_activity where pid = $1 and query = 'SELECT 1'"), [.int32(process)]
                ).isEmpty
            }
        }
        #expect(try await session.execute(sql("select 2")).single().get(0) == 2)
        await dedicated.close()
    }
}
