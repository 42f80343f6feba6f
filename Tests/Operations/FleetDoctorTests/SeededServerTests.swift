import FeatureTestKit
import FleetStack
import FleetStatus
import FleetTestKit
import Foundation
import TestSupport
import Testing

@testable import FleetDoctor

/// Faults that affect a whole server. This suite starts its own servers, so that it does not disturb other tests.
@Suite("Faults of real servers", .wholeProduct, .long, .serialized, .timeLimit(.minutes(30)))
struct SeededServerTests {
    /// By default, RabbitMQ's consumer timeout is half an hour.
    private static let starting = Task {
        try await TestStack.start("doctor", brokerSettings: ["consumer_timeout": "150000"])
    }

    static let faults: [Fault] = [
        .guestPassword, .memoryAlarm, .diskAlarm, .consumerTimeoutShort, .fsyncOff,
        .fullPageWritesOff, .autovacuumOff,
    ]

    @Test("The doctor finds each fault and no other, until it is fixed", arguments: faults)
    func find(_ fault: Fault) async throws {
        let stack = try await Self.starting.value
        try await HealthyDeployment.use(on: stack) { deployment in
            try await deployment.expect([])
            let (seed, repair) = try #require(Self.actions[fault])
            try await seed(stack)
            let result: Result<Void, any Error>
            do { result = .success(try await deployment.expect([fault]) { Self.change(fault, &$0) }) } catch {
                result = .failure(error)
            }
            try await repair(stack)
            try result.get()
            try await deployment.expect([])
        }
    }

    @Test("The doctor warns about a standby only if it is asynchronous", arguments: [true, false])
    func standby(isSynchronous: Bool) async throws {
        let stack = try await Self.starting.value
        try await HealthyDeployment.use(on: stack) { deployment in
            try await #require(stack.own).database.withStandby(isSynchronous ? .synchronous : .asynchronous) { _ in
                let faults: Set<Fault> = isSynchronous ? [] : [.standbyAsynchronous]
                try await deployment.expect(faults)
                // This role cannot see the state of standbys.
                let worker = try deployment.roles.database(.worker)
                let found = try await deployment.examine { $0.database = worker }.findings.map(\.fault)
                #expect(found.contains(.standbyAsynchronous) == !isSynchronous)
            }
        }
    }

    @Test("Commands choose the host that the URL asks for, and do not miss running processes on a standby")
    func hosts() async throws {
        let stack = try await Self.starting.value
        try await HealthyDeployment.use(on: stack) { deployment in
            try await deployment.fleet.store.pool.script("select gaia.enqueue('test.work.v1', '{}', 'one', '1 hour')")
            try await #require(stack.own).database.withStandby(.asynchronous) { standby in
                let ports = try [stack.databaseURL, standby.server.url].map { try #require(URL(string: $0)?.port) }
                func gaia(_ words: [String], _ url: String, _ order: [Int], _ kind: String) async throws -> String {
                    let hosts = order.map { "127.0.0.1:\(ports[$0])" }.joined(separator: ",")
                    var environment = deployment.place.environment
                    environment["GAIA_DATABASE_URL"] =
                        url.replacing("127.0.0.1:\(ports[0])", with: hosts) + "?target_session_attrs=\(kind)"
                    let run: (status: ChildProcess.ExitStatus, output: String)
                    if words[0] == "top" {
                        run = try await Program.topOnce(environment: environment)
                    } else {
                        run = try await Program.run(try Program.gaia, words, environment: environment)
                    }
                    #expect(run.status != .exited(69), "\(run.output)")
                    return run.output
                }
                for url in [deployment.place.databaseURL, try deployment.roles.url(.monitor)] {
                    for command in ["doctor", "status"] {
                        let output = try await gaia([command], url, [1, 0], "read-write")
                        #expect(output.contains("dispatcher-") && !output.contains("read-only standby"), "\(output)")
                    }
                    for words in [["doctor"], ["status"], ["top", "--once"], ["job", "explain", "one"]] {
                        let output = try await gaia(words, url, [0, 1], "prefer-standby")
                        #expect(
                            output.contains("read-only standby") || output.contains("database-standby"), "\(output)")
                        for advice in ["gaia dispatcher", "gaia worker", "no leader", "does not answer"] {
                            #expect(!output.contains(advice), "\(output)")
                        }
                    }
                }
                let alone = try await gaia(["status"], deployment.place.databaseURL, [0], "prefer-standby")
                #expect(alone.contains("leader: dispatcher-"), "\(alone)")
            }
        }
    }

    private static func change(_ fault: Fault, _ configuration: inout DoctorConfiguration) {
        switch fault {
        case .consumerTimeoutShort: configuration.thresholds.consumerTimeoutMin = .seconds(151)
        default: break
        }
    }

    private typealias Action = @Sendable (TestStack) async throws -> Void

    private static let actions: [Fault: (seed: Action, repair: Action)] = [
        .guestPassword: (
            { _ = try await $0.ask("PUT", "/api/users/guest", body: #"{"password": "guest", "tags": "monitoring"}"#) },
            { _ = try await $0.ask("DELETE", "/api/users/guest") }
        ),
        .memoryAlarm: (
            { try await control($0, ["set_vm_memory_high_watermark", "absolute", "1MB"]) },
            { try await control($0, ["set_vm_memory_high_watermark", "0.6"]) }
        ),
        .diskAlarm: (
            { try await control($0, ["set_disk_free_limit", "900000GB"]) },
            { try await control($0, ["set_disk_free_limit", "50MB"]) }
        ),
        // The broker already has this timeout; the test adds a job that can run longer.
        .consumerTimeoutShort: ({ _ in }, { _ in }),
        .fsyncOff: ({ try await set("fsync", $0) }, { try await reset("fsync", $0) }),
        .fullPageWritesOff: ({ try await set("full_page_writes", $0) }, { try await reset("full_page_writes", $0) }),
        .autovacuumOff: ({ try await set("autovacuum", $0) }, { try await reset("autovacuum", $0) }),
    ]

    private static func control(_ stack: TestStack, _ arguments: [String]) async throws {
        _ = try await stack.own?.broker.control(arguments)
    }

    private static func set(_ name: String, _ stack: TestStack) async throws {
        // These statements cannot run in a transaction, so run them one by one.
        try await stack.administer("alter system set \(name) = off")
        try await stack.administer("select pg_reload_conf()")
    }

    private static func reset(_ name: String, _ stack: TestStack) async throws {
        try await stack.administer("alter system reset \(name)")
        try await stack.administer("select pg_reload_conf()")
    }
}
