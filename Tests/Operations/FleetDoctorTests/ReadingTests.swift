import AMQPClient
import AllFeatures
import FeatureTestKit
import FleetHost
import FleetStack
import FleetStatus
import FleetTestKit
import Foundation
import Testing

@testable import FleetDoctor

@Suite("Configuration files and addresses", .wholeProduct)
struct ReadingTests {
    @Test(
        "The consumer timeout is read from both formats of RabbitMQ's files",
        arguments: [
            ("consumer_timeout = 9000000\n", ConsumerTimeout.after(.seconds(9_000))),
            ("heartbeat = 30\n  consumer_timeout=1000 # short\n", .after(.seconds(1))),
            ("[{rabbit, [{consumer_timeout, 5000}, {heartbeat, 3}]}].", .after(.seconds(5))),
            ("[{rabbit, [{consumer_timeout, undefined}]}].", .never), ("# consumer_timeout = 1000\n", nil),
            ("% {consumer_timeout, 1000}\n", nil), ("", nil),
        ] as [(String, ConsumerTimeout?)])
    func consumerTimeout(_ text: String, _ expected: ConsumerTimeout?) {
        #expect(ConsumerTimeout.read(text) == expected)
    }

    @Test("If the files do not set it, RabbitMQ's default applies; if one cannot be read, it is unknown")
    func files() throws {
        let directory = temporaryDirectory("timeout")
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        let (plain, advanced) = ("\(directory)/rabbitmq.conf", "\(directory)/advanced.config")
        try Data("heartbeat = 3\n".utf8).write(to: URL(fileURLWithPath: plain))
        #expect(ConsumerTimeout(readingFrom: [plain]) == .byDefault)
        #expect(ConsumerTimeout(readingFrom: [plain, "\(directory)/other.conf (not found)"]) == .byDefault)
        #expect(ConsumerTimeout(readingFrom: [plain, "\(directory)/other.conf"]) == nil)
        #expect(ConsumerTimeout(readingFrom: []) == nil)
        try Data("consumer_timeout = 1000\n".utf8).write(to: URL(fileURLWithPath: plain))
        try Data("[{rabbit, [{consumer_timeout, 2000}]}].\n".utf8).write(to: URL(fileURLWithPath: advanced))
        #expect(ConsumerTimeout(readingFrom: [advanced, plain]) == .after(.seconds(2)))
    }

    @Test("An address of the management plugin without a user takes user and password from the broker's address")
    func address() throws {
        let broker = try AMQPConfiguration(url: "amqps://a:b@h/?cacertfile=/ca.pem")
        let bare = try ManagementAddress(url: "https://h:15671/", fallback: broker)
        #expect((bare.url, bare.user, bare.password, bare.caFile) == ("https://h:15671", "a", "b", "/ca.pem"))
        let own = try ManagementAddress(url: "http://c:p%40ss@h:15672/prefix/", fallback: broker)
        #expect((own.url, own.user, own.password) == ("http://h:15672/prefix", "c", "p@ss"))
        #expect(try ManagementAddress(url: "http://c@h", fallback: broker).password == "")
        #expect("\(own)" == "http://h:15672/prefix")
    }

    @Test("docs/reference/doctor.md lists every fault with its level and meaning")
    func page() throws {
        let page = try String(contentsOfFile: "\(Program.root)/docs/reference/doctor.md", encoding: .utf8)
        let faults = Fault.ofEngine + Features.standard.all.flatMap(\.faults)
        for fault in faults {
            #expect(page.contains("| `\(fault.code)` | \(fault.level.rawValue) | \(fault.summary) |"), "\(fault.code)")
        }
        let listed = page.split(separator: "\n").filter { $0.contains("| error |") || $0.contains("| warning |") }
        #expect(listed.count == faults.count)
    }
}
