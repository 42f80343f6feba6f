import AMQPClient
import Credentials
import CurlClient
import FeatureTestKit
import FleetModel
import FleetStack
import FleetStatus
import FleetTestKit
import Foundation
import PostgresClient
import PullWorkersFeature
import TestSupport
import Testing
import WebTestKit

/// A role in the database and a user in the broker. Both have the name of the place, and all rights.
private struct RotatedUser {
    let place: Isolated

    static func use(password: String, _ body: (RotatedUser) async throws -> Void) async throws {
        try await Isolated.use { place in
            let user = RotatedUser(place: place)
            try await place.stack.administer("create role \(place.name) login superuser password '\(password)'")
            try await user.addToBroker(password)
            try await withCleanup {
                try await body(user)
            } cleanup: {
                _ = try await place.stack.ask("DELETE", "/api/users/\(place.name)")
                try await place.stack.administer("drop role \(place.name)")
            }
        }
    }

    /// A URL of the place for this user, without a password.
    func url(_ url: String) -> String { url.replacing(#/://[^@]*@/#, with: "://\(place.name)@") }

    /// Sets the password on both servers, and ends the user's connections.
    func rotate(to password: String) async throws {
        try await place.stack.administer("alter role \(place.name) password '\(password)'")
        try await place.stack.administer(
            "select pg_terminate_backend(pid) from pg_stat_activity where usename = '\(place.name)'")
        _ = try await place.stack.ask("DELETE", "/api/users/\(place.name)")
        try await addToBroker(password)
    }

    private func addToBroker(_ password: String) async throws {
        let name = place.name
        _ = try await place.stack.ask("PUT", "/api/users/\(name)", body: #"{"password": "\#(password)", "tags": ""}"#)
        _ = try await place.stack.ask(
            "PUT", "/api/permissions/\(name)/\(name)", body: #"{"configure": ".*", "write": ".*", "read": ".*"}"#)
    }
}

@Suite("Passwords that change", .wholeProduct, .timeLimit(.minutes(30)))
struct RotationTests {
    private static let advisoryLocks = PostgresStatement(
        name: "test-advisory-locks",
        sql: """
            select distinct pid from pg_locks join pg_database on pg_database.oid = database
            where locktype = 'advisory' and granted and datname = current_database()
            """)

    @Test(
        "Processes report a refused password, survive a missing or half-written file, and then use the new one", .long)
    func processes() async throws {
        let directory = temporaryDirectory("rotation")
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        let (amqpFile, databaseFile) = ("\(directory)/amqp", "\(directory)/database")
        func write(_ text: String, to files: String...) throws {
            for file in files { try Data(text.utf8).write(to: URL(filePath: file)) }
        }
        try write("s3cret-old\n", to: amqpFile, databaseFile)
        try await RotatedUser.use(password: "s3cret-old") { user in
            let place = user.place
            let environment: [String: String] = [
                "GAIA_AMQP_URL": user.url(place.amqpURL), "GAIA_AMQP_PASSWORD_FILE": amqpFile,
                "GAIA_DATABASE_URL": user.url(place.databaseURL), "GAIA_DATABASE_PASSWORD_FILE": databaseFile,
                "GAIA_DATABASE_DIRECT_URL": user.url(place.databaseURL) + "?connect_timeout=30",
                "GAIA_ADMIN_LISTEN": "0", "GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_WORKER_SUBSYSTEMS": "gaia",
            ]
            try await ProgramGroup.use(environment: environment) { programs in
                let processes = try ["dispatcher", "worker", "web"].map { try programs.start($0, $0) }
                var pages: [AdminClient] = []
                for process in processes { pages.append(try await AdminClient(of: process)) }
                for page in pages {
                    for path in ["/readyz", "/health/broker"] { try await page.awaitOK(path) }
                }

                try FileManager.default.removeItem(atPath: amqpFile)
                try write("s3cret-n", to: databaseFile)
                try await user.rotate(to: "s3cret-new")
                for page in pages {
                    try await eventually("both refusals to be reported") { () async throws -> Bool in
                        let text = try await page.get("/readyz?verbose").text
                        #expect(!text.contains("s3cret"))
                        return text.contains("\(amqpFile) cannot be read") && text.contains("Write the new password")
                    }
                }

                try write("s3cret-new\n", to: amqpFile, databaseFile)
                for page in pages {
                    for path in ["/readyz", "/health/broker"] { try await page.awaitOK(path) }
                }
                // The worker and the leader hold their locks on direct connections.
                try await place.withPool { pool in
                    try await eventually("the locks to be taken again") { () async throws -> Bool in
                        try await pool.execute(Self.advisoryLocks).count >= 2
                    }
                }
                let job = try await Program.run(
                    try Program.gaia, ["enqueue", "--type", "gaia.noop.v1", "--wait"], environment: environment)
                #expect(job.status == .exited(0), "\(job.output)")
                for process in processes { #expect(process.isRunning && !process.capturedOutput.contains("s3cret")) }
            }
        }
    }

    @Test("No login fails, whether the server or the file changes first", arguments: [true, false])
    func order(isServerFirst: Bool) async throws {
        try await RotatedUser.use(password: "right") { user in
            func credential() -> Credential {
                Credential(isServerFirst ? "wrong" : "right", read: { isServerFirst ? "right" : "wrong" })
            }
            var amqp = user.place.amqp
            (amqp.user, amqp.credential) = (user.place.name, credential())
            #expect(try await AMQPSession.withConnection(amqp) { try await $0.hasExchange("amq.topic") })

            var database = try PostgresConfiguration(url: user.url(user.place.databaseURL)).patient
            database.password = credential()
            try await withPool(database) { try await $0.script("select 1") }
        }
    }

    @Test("The management plugin gets the broker's new password")
    func management() async throws {
        let stack = try await TestStack.shared()
        var amqp = try AMQPConfiguration(url: stack.amqpURL)
        let right = amqp.password
        amqp.credential = Credential("wrong", read: { right })
        let address = try ManagementAddress(url: stack.managementURL, fallback: amqp)
        let answer: JSONValue = try await ManagementClient.with(address) { try await $0.get("whoami") }
        #expect(answer["name"]?.string == amqp.user)
    }

    @Test("A client of gaia web reads its token again when it is refused")
    func token() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            let curl = CurlMulti()
            let client = PullClient(
                urls: [web.url], token: "gaia_a-token-that-was-rotated", curl: curl, patience: testTimeout,
                readToken: { HTTPFleet.token })
            try await withCleanup {
                _ = try await client.send("/v1/subsystems", nil)
            } cleanup: {
                await curl.close()
            }
        }
    }
}
