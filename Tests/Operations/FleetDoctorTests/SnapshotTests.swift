import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStatus
import FleetTestKit
import Testing

@testable import FleetDoctor
@testable import FleetOperator
@testable import FleetStore

/// Tests the checks on snapshots: for problems that would disturb other tests on real servers, and for combinations of checks.
@Suite("Checks on snapshots", .wholeProduct)
struct SnapshotTests {
    /// A change to a healthy deployment.
    struct Change: Sendable, CustomTestStringConvertible {
        let fault: Fault
        let make: @Sendable (inout Deployment) -> Void
        var testDescription: String { fault.code }

        init(_ fault: Fault, _ make: @escaping @Sendable (inout Deployment) -> Void) {
            self.fault = fault
            self.make = make
        }

        /// A change to the broker's first node.
        static func node(_ fault: Fault, _ make: @escaping @Sendable (inout ManagementDocument.Node) -> Void) -> Change
        {
            Change(fault) { deployment in
                guard var node = deployment.broker?.server?.nodes.first else { return }
                make(&node)
                deployment.broker?.server?.nodes[0] = node
            }
        }

        static func database(_ fault: Fault, _ make: @escaping @Sendable (inout DatabaseState) -> Void) -> Change {
            Change(fault) { deployment in
                guard var database = deployment.database else { return }
                make(&database)
                deployment.database = database
            }
        }
    }

    static let changes: [Change] = [
        Change(.brokerVersion) { $0.broker?.server?.version = "3.9.27" },
        Change(.featureFlag) { $0.broker?.server?.disabledFlags = ["quorum_queue"] },
        .node(.memoryHigh) { ($0.memUsed, $0.memLimit) = (JSONValue.number(91e6), JSONValue.number(100e6)) },
        .node(.diskLow) { ($0.diskFree, $0.diskFreeLimit) = (JSONValue.number(2.9e9), JSONValue.number(2e9)) },
        .node(.diskAlarm) { ($0.diskFreeAlarm, $0.diskFree) = (true, nil) },
        .node(.nodeDown) { $0.running = false },
        .node(.clusterPartition) { $0.partitions = ["rabbit@two"] },
        Change(.queueSingleMember) { $0.broker?.queues["gaia.jobs.api"]?.traits?.members = ["rabbit@one"] },
        Change(.queueMembersFew) {
            $0.broker?.queues["gaia.jobs.api"]?.traits?.members = ["rabbit@one", "rabbit@two"]
        },
        Change(.unroutableMany) { $0.broker?.queues["gaia.unroutable"]?.messages = 101 },
        Change(.brokerWithoutTLS) { $0.broker?.endpoints = [AMQPEndpoint(host: "broker.example", port: 5672)] },
        Change(.managementWithoutTLS) {
            $0.broker?.management = try? ManagementAddress(
                url: "http://broker.example:15672", fallback: AMQPConfiguration(url: "amqp://localhost/"))
        },
        .database(.databaseWithoutTLS) { $0.server.isRemote = true },
        .database(.clockApart) { $0.server.clockAhead = .seconds(6) },
        Change(.clockApart) { $0.broker?.server?.clockAhead = .seconds(-6) },
        .database(.scheduledOverdue) {
            $0.fleet?.overview.overdue = 3
            $0.fleet?.overview.overdueSeconds = 61
        },
        .database(.keepaliveSlow) { $0.server.vanishedAfter = .seconds(7_875) },
        Change(.diskAlarm) {
            $0.broker?.server = nil
            $0.broker?.alarm = "low on disk"
        },
        .database(.programUserShared) {
            $0.fleet?.workers = [worker("one", serving: "api", notices: [.plain("api is slow"), .sharedUser])]
        },
        .database(.programUnconfined) {
            $0.fleet?.workers = [worker("one", serving: "api", notices: [.unconfined])]
        },
        .database(.programArgumentsFree) {
            $0.fleet?.workers = [worker("one", serving: "api", notices: [.freeArguments(commands: ["sh"])])]
        },
        .database(.queueUnavailable) {
            $0.fleet?.workers = [worker("one", serving: "api", notices: [.noQueue(error: "no answer")])]
        },
        .database(.resultsUnpublished) {
            $0.fleet?.overview.unpublished = [
                UnpublishedGroup(replyTo: nil, type: "api.request.v1", repeating: 2, givenUp: 0, since: "")
            ]
        },
        .database(.databaseDiskFull) { $0.fleet?.overview.isDiskFull = true },
        .database(.tableLocked) {
            $0.fleet?.overview.tableLock = TableLock(
                processID: 7, application: "psql", tables: "gaia.job", isGranted: true)
        },
        .database(.databaseVersion) { $0.server.version = 140_009 },
        .database(.standbyAsynchronous) { $0.standbys = [.init(name: "second", isSynchronous: false)] },
        .database(.databaseStandby) { $0.server.isStandby = true },
        .database(.databaseEncoding) { $0.server.encoding = "SQL_ASCII" },
        .database(.connectionsNearLimit) { $0.server.connections = (81, 100, "max_connections") },
        Change(.webAbsent) {
            $0.database?.fleet?.backlogs = [BacklogRecord(SubsystemRecord(name: "file", mode: .fair, isRemote: true))]
            $0.broker?.queues["gaia.jobs.file"]?.messages = 1
        },
        .database(.rootDifferent) { $0.fleet?.addRoot(.different) },
        .database(.rootUnreadable) { $0.fleet?.addRoot(.unreadable) },
        .database(.rootUnserved) {
            var backlog = BacklogRecord(SubsystemRecord(name: "api", mode: .fifo, isRemote: false))
            backlog.unservedRoots = ["data"]
            $0.fleet?.backlogs = [backlog]
        },
        Change(.queueFull) {
            let limit: JSONValue = .object(["max-length": .number(5), "overflow": .string("reject-publish")])
            var queue = QueueTraits(
                name: "gaia.dead", type: "quorum", arguments: .null, effectivePolicyDefinition: limit)
            queue.messagesReady = .number(5)
            $0.broker?.traits = [queue]
        },
        .database(.claimsStalled) { $0.fleet?.workers = [worker("one", serving: "api", stalledSeconds: 12)] },
        .database(.consumerMissing) { $0.fleet?.workers.append(worker("two", serving: "file")) },
    ]

    @Test("Each change causes exactly one fault", arguments: changes)
    func each(_ change: Change) {
        var deployment = Self.healthy
        #expect(deployment.findings.isEmpty, "\(deployment.findings)")
        change.make(&deployment)
        #expect(Set(deployment.findings.map(\.fault)) == [change.fault], "\(deployment.findings)")
    }

    @Test("Every fault of the engine has a test")
    func allAreSeen() {
        let real =
            SeededFault.ofTopology + SeededFault.ofRights + SeededFault.ofTheFleet + SeededFault.ofTheDatabase
        let seen = Set(real.map(\.fault)).union(SeededServerTests.faults).union(Self.changes.map(\.fault))
        #expect(seen == Set(Fault.ofEngine), "\(Set(Fault.ofEngine).subtracting(seen).map(\.code))")
    }

    @Test("Missing data is not a fault")
    func unseen() {
        var deployment = Self.healthy
        deployment.database = nil
        #expect(deployment.findings.isEmpty)
        deployment.broker = nil
        #expect(deployment.findings.isEmpty)
        #expect(deployment.overviewLines.isEmpty)
    }

    @Test("Without the management plugin, only the existence of exchanges and queues is checked")
    func namesAlone() {
        var deployment = Self.healthy
        var broker = BrokerState(endpoints: [AMQPEndpoint(host: "localhost", port: 5672)], virtualHost: "gaia")
        for name in deployment.needs.topology.exchanges.map(\.name).dropFirst() { broker.exchanges[name] = .init() }
        for name in deployment.needs.topology.queues.map(\.name).dropFirst() {
            broker.queues[name] = .init(messages: 0, consumers: 1)
        }
        deployment.broker = broker
        #expect(deployment.findings.map(\.fault) == [.exchangeMissing, .queueMissing])
    }

    @Test("Jobs with a group wait for a dispatcher that does not consume them")
    func ordered() {
        var deployment = Self.healthy
        deployment.broker?.queues["gaia.ordered"]?.consumers = 0
        deployment.broker?.queues["gaia.ordered"]?.messages = 1
        #expect(deployment.findings.map(\.fault) == [.consumerMissing])
    }

    @Test("A paused subsystem needs no consumer")
    func paused() {
        var deployment = Self.healthy
        deployment.broker?.queues["gaia.jobs.api"]?.consumers = 0
        #expect(Set(deployment.findings.map(\.fault)) == [.consumerMissing])
        deployment.database?.fleet?.pauses = [PauseRecord(scope: "api", reason: "", since: "")]
        #expect(deployment.findings.isEmpty)
        deployment.database?.fleet?.pauses = [PauseRecord(scope: Pauses.fleet, reason: "", since: "")]
        #expect(deployment.findings.isEmpty)
    }

    @Test("Errors come first")
    func order() {
        var deployment = Self.healthy
        deployment.broker?.server?.disabledFlags = ["x"]
        deployment.database?.server.isStandby = true
        #expect(deployment.findings.map(\.fault) == [.databaseStandby, .featureFlag])
    }

    @Test("A new queue is not called unlimited before the broker reports its policy")
    func unknownPolicy() {
        var deployment = Self.healthy
        deployment.broker?.queues["gaia.jobs.api"]?.traits?.effectivePolicyDefinition = nil
        #expect(deployment.findings.isEmpty)
        deployment.broker?.queues["gaia.jobs.api"]?.traits?.effectivePolicyDefinition = .object([:])
        #expect(deployment.findings.map(\.fault) == [.queueUnlimited])
    }

    @Test("A queue's own consumer timeout overrides the broker's")
    func ownTimeout() {
        var deployment = Self.healthy
        #expect(deployment.findings.isEmpty)
        deployment.broker?.queues["gaia.jobs.api"]?.traits?.effectivePolicyDefinition = .object([
            "max-length": .number(1_000), "consumer-timeout": .number(50_000),
        ])
        #expect(deployment.findings.map(\.fault) == [.consumerTimeoutShort])
        deployment.broker?.server?.consumerTimeout = .never
        #expect(deployment.findings.map(\.fault) == [.consumerTimeoutShort])
    }

    @Test(
        "Only a fleet that gaia up leads on this machine, with one role, is excused from the precautions for production"
    )
    func development() {
        func role(_ name: String, _ part: String) -> DatabaseState.Role {
            .init(name: name, part: part, wide: ["is a superuser"], isSuperuser: true)
        }
        func faults(_ change: (inout Deployment) -> Void) -> Set<Fault> {
            var deployment = Self.healthy
            deployment.database?.fleet?.overview.leader = .init(name: "d\(developmentSuffix)", term: 1)
            deployment.database?.roles = [role("gaia", "worker"), role("gaia", "dispatcher")]
            change(&deployment)
            return Set(deployment.findings.map(\.fault))
        }
        #expect(faults { _ in } == [])
        #expect(faults { $0.database?.server.isRemote = true } == [], "a database in a container")
        #expect(faults { $0.database?.server.fsync = false } == [.fsyncOff])
        #expect(faults { $0.needs.required = [.databaseRoleWide] } == [.databaseRoleWide])
        let production: [(inout Deployment) -> Void] = [
            { $0.database?.fleet?.overview.leader = .init(name: "development", term: 1) },
            { $0.database?.fleet?.overview.leader = nil },
            { $0.broker?.endpoints = [AMQPEndpoint(host: "broker", port: 5672)] },
            { $0.database?.roles.append(role("gaia_web", "web")) },
            {
                $0.database?.target = "database:5432/gaia"
                $0.database?.server.isRemote = true
            },
        ]
        for change in production { #expect(faults(change).contains(.databaseRoleWide)) }
        #expect(Deployment.productionFaults.allSatisfy { $0.level == .warning })
    }

    @Test("One database role for everything is fine, until the fleet has a second one")
    func oneRole() {
        var deployment = Self.healthy
        deployment.database?.roles = ["worker", "dispatcher"].map {
            DatabaseState.Role(name: "gaia", part: $0, wide: ["owns tables of the fleet"])
        }
        #expect(deployment.findings.isEmpty)
        deployment.database?.roles.append(DatabaseState.Role(name: "gaia_web", part: "web"))
        #expect(deployment.findings.map(\.fault) == [.databaseRoleShared, .databaseRoleWide])
    }

    // MARK: A healthy deployment

    private static let needs = Needs(subsystems: ["api", "file"])

    private static func worker(
        _ name: String, serving subsystem: String, notices: [SubsystemNotice] = [], stalledSeconds: Int? = nil
    ) -> WorkerRecord {
        WorkerRecord(
            id: 1, name: name, host: "host", processID: 1, version: "1", state: "live", subsystems: [subsystem],
            epoch: 1, slots: 1, busy: 0, leaseMilliseconds: 30_000, leaseWholeMilliseconds: 30_000, started: 0,
            reported: 0, now: 0,
            loadByName: [
                subsystem: .init(
                    name: subsystem, busy: 0, slots: 1, waiting: 1, notices: notices, stalledSeconds: stalledSeconds)
            ])
    }

    /// It has three nodes, a worker that serves `api`, and a dispatcher.
    private static let healthy: Deployment = {
        let nodes = ["rabbit@one", "rabbit@two", "rabbit@three"]
        var broker = BrokerState(endpoints: [AMQPEndpoint(host: "localhost", port: 5672)], virtualHost: "gaia")
        for exchange in needs.topology.exchanges {
            let alternate = JSONValue.object(["alternate-exchange": .string(FleetBroker.unroutableExchange)])
            broker.exchanges[exchange.name] = .init(
                traits: ManagementDocument.Exchange(
                    name: exchange.name, type: exchange.kind, durable: true,
                    arguments: exchange.name == FleetBroker.jobsExchange ? alternate : .array([])))
        }
        for queue in needs.topology.queues {
            let arguments = queue.arguments.compactMapValues { value -> JSONValue? in
                switch value {
                case .string(let text): .string(text)
                case .int(let number): .number(Double(number))
                case .bool(let truth): .bool(truth)
                default: nil
                }
            }
            let isConsumed = !queue.name.hasPrefix("gaia.jobs.file")
            broker.queues[queue.name] = .init(
                messages: 0, consumers: isConsumed ? 1 : 0,
                traits: ManagementDocument.Queue(
                    name: queue.name, type: "quorum", arguments: .object(arguments),
                    effectivePolicyDefinition: .object(["max-length": .number(1_000)]), members: nodes))
        }
        broker.bindings = needs.topology.bindings
        broker.server = .init(
            version: "3.10.8", nodes: nodes.map { ManagementDocument.Node(name: $0) }, disabledFlags: [],
            clockAhead: .zero,
            consumerTimeout: .byDefault)
        var overview = FleetOverview.empty
        overview.leader = .init(name: "dispatcher", term: 1)
        let database = DatabaseState(
            target: "localhost:5432/gaia", server: .init(version: 150_008), schema: .current,
            fleet: LedgerSnapshot(overview: overview, workers: [worker("one", serving: "api")]))
        return Deployment(needs: needs, broker: broker, database: database)
    }()
}

extension LedgerSnapshot {
    fileprivate mutating func addRoot(_ state: RootState) {
        roots = [RootRecord(name: "data", identity: "a", location: "/srv/data")]
        rootWorkers = [RootWorkers(root: "data", state: state, location: "/srv/data", names: ["one"])]
    }
}
