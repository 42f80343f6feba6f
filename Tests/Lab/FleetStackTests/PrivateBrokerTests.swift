import Foundation
import Glibc
import LabTestKit
import TestSupport
import Testing

@testable import FleetStack

extension ServerTests {
    @Suite("A private broker")
    struct PrivateBrokerTests {
        @Test("A broker that can no longer dead-letter is noticed, and works again after a restart")
        func deadLetterCrash() async throws {
            try await withStackDirectory { directory in
                let broker = try await PrivateBroker.start(PrivateBroker.Options(directory: directory))
                let queue = """
                    {"durable": true, "arguments": {"x-queue-type": "quorum", "x-overflow": "reject-publish",
                    "x-dead-letter-exchange": "", "x-dead-letter-strategy": "at-least-once"}}
                    """
                for name in 1...5 {
                    _ = try await broker.management?.send("PUT", "/api/queues/%2F/\(name)", body: queue)
                }
                #expect(try !broker.hasLostDeadLettering())
                // The supervisor crashes if its workers are killed twice within 5 s.
                let crash = """
                    (fun Kill() -> case catch supervisor:which_children(rabbit_fifo_dlx_sup) of
                        {'EXIT', _} -> ok; Workers -> [exit(P, kill) || {_, P, _, _} <- Workers, is_pid(P)], Kill() end end)().
                    """
                _ = try await broker.control(["eval", crash])
                try await eventually("the log to show it") { try broker.hasLostDeadLettering() }
                try await broker.restart()
                #expect(try !broker.hasLostDeadLettering())
                try await broker.stop()
            }
        }

        @Test("A broker listens only on the loopback address, and frees its ports when it is stopped")
        func ports() async throws {
            try await withStackDirectory { directory in
                let options = PrivateBroker.Options(directory: directory, settings: ["heartbeat": "7"])
                let secure = try await SecureBroker.start(options)
                let broker = secure.broker
                let record = try String(contentsOfFile: "\(directory)/broker.json", encoding: .utf8)
                let all = try JSONSerialization.jsonObject(with: Data(record.utf8)) as? [String: Any]
                let numbers = (all ?? [:]).filter { $0.key.hasSuffix("Port") }.compactMap { ($0.value as? NSNumber) }
                let ports = Set(numbers.map { UInt16($0.intValue) }).union([secure.port])
                #expect(ports.count == 6)
                for port in ports { #expect(try isOnLoopbackOnly(port), "\(port)") }

                let setting = "application:get_env(rabbit, heartbeat)."
                #expect(try await broker.control(["eval", setting]).contains("{ok,7}"))
                try await expectVerifiedTLS(secure)

                try await broker.stop()
                for port in ports { #expect(try !accepts(port)) }
                #expect(runningProcesses(under: directory).isEmpty)
            }
        }

        @Test("Virtual hosts can be created with and without the management plugin")
        func virtualHosts() async throws {
            try await withStackDirectory { directory in
                let broker = try await PrivateBroker.start(
                    PrivateBroker.Options(directory: directory, management: false)
                )
                #expect(broker.managementURL == nil)
                let url = try await broker.createVirtualHost("a b/c")
                #expect(url.hasSuffix("/a%20b%2Fc"))
                #expect(try await broker.control(["list_permissions", "--vhost", "a b/c"]).contains("gaia"))
                try await broker.deleteVirtualHost("a b/c")
                try await broker.stop()

                let managed = try await PrivateBroker.start(PrivateBroker.Options(directory: directory))
                #expect(try await managed.createVirtualHost("tests/1").hasSuffix("/tests%2F1"))
                let management = try #require(managed.management)
                #expect(try await management.send("GET", "/api/vhosts/tests%2F1/permissions").contains("gaia"))
                try await managed.deleteVirtualHost("tests/1")
                try await managed.stop()
            }
        }

        @Test("If a broker cannot start, the error has the end of its log")
        func failedStart() async throws {
            try await withStackDirectory { directory in
                let options = PrivateBroker.Options(directory: directory, settings: ["no.such.setting": "1"])
                let error = await #expect(throws: StackError.self) { try await PrivateBroker.start(options) }
                #expect(error?.kind == .startFailed)
                #expect("\(error, default: "")".contains("no.such.setting"))
                #expect(runningProcesses(under: directory).isEmpty)
            }
        }

        private func expectVerifiedTLS(_ secure: SecureBroker) async throws {
            let client = secure.clientCertificate
            let child = try ChildProcess.start(
                executable: "openssl",
                arguments: [
                    "s_client", "-connect", "127.0.0.1:\(try port(of: secure.url))",
                    "-CAfile", secure.authorityFile, "-verify_return_error",
                    "-verify_ip", "127.0.0.1", "-cert", client.certificate, "-key", client.key,
                ],
                output: .capture
            )
            #expect(await child.exitStatus(within: testTimeout) == .exited(0))
            #expect(child.standardOutput.contains("Verification: OK"))
        }
    }
}
