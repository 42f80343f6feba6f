import FleetStack
import Foundation
import Glibc
import Testing

extension ServerTests {
    @Suite("A private database")
    struct PrivateDatabaseTests {
        @Test("A database keeps its rows after a restart, an immediate stop and a kill")
        func dataIsKept() async throws {
            try await withStackDirectory { directory in
                let database = try await PrivateDatabase.start(PrivateDatabase.Options(directory: directory))
                let url = database.url
                _ = try await database.psql("create table kept (n int)")
                _ = try await database.psql("insert into kept values (1)")
                try await database.restart()
                _ = try await database.psql("insert into kept values (2)")
                try await database.stopImmediately()
                #expect(database.processID == 0)
                try await database.startAgain()
                _ = try await database.psql("insert into kept values (3)")
                try database.kill()
                #expect(!database.isRunning)
                try await database.startAgain()
                #expect(database.url == url)
                #expect(try await database.psql("select n from kept order by n") == "1\n2\n3\n")
                try await database.stop()
                #expect(processes(under: directory).isEmpty)
                #expect(try !accepts(port(of: url)))
            }
        }

        @Test("A database is durable, asks for a password, and listens only on the loopback address")
        func settings() async throws {
            try await withStackDirectory { directory in
                let database = try await PrivateDatabase.start(
                    PrivateDatabase.Options(directory: directory, settings: ["work_mem": "'7MB'"])
                )
                let shown = try await database.psql(
                    """
                    select string_agg(setting, ' ' order by name) from pg_settings
                    where name in ('fsync', 'full_page_writes', 'max_connections', 'synchronous_commit', 'work_mem')
                    """
                )
                #expect(shown == "on on 1000 on 7168\n")
                #expect(try isOnLoopbackOnly(port(of: database.url)))
                let stranger = try ChildProcess.start(
                    executable: "psql",
                    arguments: [database.url.replacing(database.password, with: "guess"), "-c", "select 1"],
                    output: .capture
                )
                #expect(await !stranger.exitStatus().isSuccess)
                #expect(stranger.standardError.contains("password authentication failed"))
                try await database.stop()
            }
        }

        @Test("Databases with any name can be created and dropped")
        func databases() async throws {
            try await withStackDirectory { directory in
                let database = try await PrivateDatabase.start(PrivateDatabase.Options(directory: directory))
                let name = #"odd "name" 1"#
                let url = try await database.createDatabase(name)
                #expect(url.hasSuffix("/odd%20%22name%22%201"))
                #expect(try await database.psql("select current_database()", database: name) == name + "\n")
                try await database.dropDatabase(name)
                await #expect(throws: StackError.self) { try await database.psql("select 1", database: name) }
                try await database.stop()
            }
        }

        @Test("A promoted standby serves at the primary's address, without the commits that it did not get")
        func promotion() async throws {
            try await withStackDirectory { directory in
                let database = try await PrivateDatabase.start(
                    PrivateDatabase.Options(directory: "\(directory)/database", logDirectory: directory))
                _ = try await database.psql("create table kept (n int)")
                try await database.withStandby(.asynchronous) { standby in
                    _ = try await database.psql("insert into kept values (1)")
                    try await standby.stopReplication()
                    _ = try await database.psql("insert into kept values (2)")
                    try database.kill()
                    try await standby.promote()
                }
                try await database.withStandby(.synchronous) { standby in
                    #expect(try await database.psql("select sync_state from pg_stat_replication") == "sync\n")
                    _ = try await database.psql("insert into kept values (3)")
                    try await standby.promote()
                }
                _ = try await database.psql("insert into kept values (4)")
                #expect(try await database.psql("select n from kept order by n") == "1\n3\n4\n")
                // The name of a log segment begins with its timeline.
                let segments = try FileManager.default.contentsOfDirectory(atPath: "\(directory)/pg_wal")
                #expect(segments.contains { $0.hasPrefix("000000030") })
                try await database.stop()
                #expect(processes(under: directory).isEmpty)
            }
        }

        @Test("A restore replaces a database with a new one that has the rows of the dump")
        func restoring() async throws {
            try await withStackDirectory { directory in
                let database = try await PrivateDatabase.start(PrivateDatabase.Options(directory: directory))
                let identity = "select oid from pg_database where datname = current_database()"
                let old = try await database.psql(identity)
                _ = try await database.psql("create table kept as select 1 as n")
                let dump = try await database.dump()
                _ = try await database.psql("insert into kept values (2)")
                try await database.restore(dump)
                #expect(try await database.psql("select n from kept") == "1\n")
                #expect(try await database.psql(identity) != old)
                try await database.stop()
            }
        }

        @Test("A paused database does not answer, and works again when it is resumed")
        func pausing() async throws {
            try await withStackDirectory { directory in
                let database = try await PrivateDatabase.start(PrivateDatabase.Options(directory: directory))
                try await database.pause()
                for process in processes(under: directory) {
                    // A session that was ending stays a zombie, because its parent is paused.
                    try await expectEventually("\(process) is stopped") {
                        ["T", "Z", nil].contains(state(of: process))
                    }
                }
                try database.resume()
                #expect(try await database.psql("select 1") == "1\n")

                // A paused database can be stopped too.
                try await database.pause()
                try await database.stop()
                #expect(processes(under: directory).isEmpty)
            }
        }

        @Test("A database ends with the process that started it, even if that process is killed")
        func deathOfParent() async throws {
            try await withStackDirectory { directory in
                await #expect(processExitsWith: .signal(SIGKILL)) { [directory = directory as String] in
                    _ = try await PrivateDatabase.start(PrivateDatabase.Options(directory: directory))
                    kill(getpid(), SIGKILL)
                }
                try await expectEventually("its processes end") { processes(under: directory).isEmpty }
                let again = try await PrivateDatabase.start(PrivateDatabase.Options(directory: directory))
                #expect(try await again.psql("select 1") == "1\n")
                try await again.stop()
            }
        }
    }
}
