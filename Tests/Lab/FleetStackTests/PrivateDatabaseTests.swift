import Foundation
import Glibc
import LabTestKit
import Testing

@testable import FleetStack

extension ServerTests {
    @Suite("A private database")
    struct PrivateDatabaseTests {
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
