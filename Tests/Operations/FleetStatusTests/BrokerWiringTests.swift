import AMQPClient
import FleetModel
import TestSupport
import Testing

@testable import FleetStatus

@Suite("What the management plugin says about consumers", .timeLimit(.minutes(30)))
struct BrokerWiringTests {
    @Test("An error is kept, unless the broker's statistics are switched off", arguments: [200, 400, 403, 500])
    func fault(status: Int) async throws {
        let answer: @Sendable (String) -> [UInt8] = { path in
            let code = path.contains("consumers") ? status : 200
            return Array("HTTP/1.1 \(code) X\r\nContent-Length: 2\r\nConnection: close\r\n\r\n[]".utf8)
        }
        try await RawServer.with(answer) { (server: RawServer) async throws -> Void in
            let amqp = try AMQPConfiguration(url: "amqp://user:secret@localhost/gaia")
            let address = try ManagementAddress(url: server.url, fallback: amqp)
            let wiring = try await ManagementClient.with(address) { try await $0.wiring(of: amqp) }
            #expect((wiring.consumersFault != nil) == (status > 400))
        }
    }
}
