import Foundation
import Glibc
import LabTestKit
import Testing

@testable import FleetStack

extension ServerTests {
    @Suite("A private cluster")
    struct PrivateClusterTests {
        /// All ports in the records of a directory.
        private func ports(in directory: String, nodes: Int) throws -> Set<UInt16> {
            var found: Set<UInt16> = []
            for file in ["cluster.json"] + (1...nodes).map({ "node-\($0)/broker.json" }) {
                let data = try Data(contentsOf: URL(fileURLWithPath: "\(directory)/\(file)"))
                let record = try #require(try JSONSerialization.jsonObject(with: data) as? [String: Any])
                for (name, value) in record where name.hasSuffix("Port") {
                    found.insert(try #require((value as? NSNumber)?.uint16Value))
                }
            }
            return found
        }

        @Test("If a cluster cannot start, the error has the end of a node's log, and no process is left")
        func failedStart() async throws {
            try await withStackDirectory { directory in
                let options = PrivateCluster.Options(directory: directory, settings: ["no.such.setting": "1"])
                let error = await #expect(throws: StackError.self) { try await PrivateCluster.start(options) }
                #expect(error?.kind == .startFailed)
                #expect("\(error, default: "")".contains("no.such.setting"))
                #expect(runningProcesses(under: directory).isEmpty)
                for port in try ports(in: directory, nodes: 3) { #expect(try !accepts(port)) }

                // The same directory works when the cause is fixed.
                let cluster = try await PrivateCluster.start(PrivateCluster.Options(directory: directory))
                #expect(cluster.isRunning)
                try await cluster.stop()
            }
        }

        @Test("A stack with a cluster ends with its process, keeps its data, and cannot change its number of nodes")
        func stack() async throws {
            try await withStackDirectory { directory in
                await #expect(processExitsWith: .signal(SIGKILL)) { [directory = directory as String] in
                    let stack = try await Stack.up(Stack.Options(directory: directory, nodes: 3))
                    _ = try await stack.broker.createVirtualHost("v")
                    kill(getpid(), SIGKILL)
                }
                // When a process ends, its working directory is gone before its id.
                try await expectEventually("all processes end") {
                    let status = try Stack.status(directory: directory)
                    return processes(under: directory).isEmpty && status.nodes.map(\.processID) == [nil, nil, nil]
                        && !status.isRunning
                }

                let stack = try await Stack.up(directory: directory)
                let cluster = try #require(stack.cluster)
                #expect(try await cluster.nodes[2].control(["list_vhosts"]).contains("v"))
                #expect(stack.addresses.amqpURL == cluster.amqpURL)
                #expect(stack.addresses.nodeAMQPURLs == cluster.nodes.map(\.amqpURL))
                #expect(stack.environment["GAIA_AMQP_URL"] == cluster.amqpURL)

                try cluster.nodes[1].kill()
                let rest = try Stack.status(directory: directory)
                #expect(rest.nodes.map { $0.processID != nil } == [true, false, true])
                #expect(!rest.isRunning)
                let error = await #expect(throws: StackError.self) {
                    try await Stack.up(Stack.Options(directory: directory, nodes: 1))
                }
                #expect(error?.kind == .directory)
                // The failed call did not stop servers that it had not started.
                #expect(try Stack.status(directory: directory) == rest)
                _ = try await Stack.up(Stack.Options(directory: directory, nodes: 3))
                #expect(try Stack.status(directory: directory).isRunning)

                try await Stack.down(directory: directory, remove: true)
                #expect(!FileManager.default.fileExists(atPath: directory))
            }
        }
    }
}
