import AMQPClient
import FleetBroker
import FleetModel
import FleetStatus

/// A snapshot of a deployment, and what the fleet needs.
struct Deployment: Sendable {
    var needs: Needs
    /// Nil if it could not be reached.
    var broker: BrokerState?
    /// Nil if it could not be reached.
    var database: DatabaseState?
    /// What earlier snapshots have shown. If it is nil, this one counts as proof.
    var evidence: Evidence?

    /// Whether `gaia up` or a demo leads the fleet, on servers of this machine, and all its processes share one database role.
    /// It is no setting, because a setting could be copied to production.
    var isDevelopment: Bool {
        guard let broker, let database, database.fleet?.overview.leader?.name.hasSuffix(developmentSuffix) == true
        else {
            return false
        }
        // A server in a container takes its clients on this machine for remote ones.
        let hosts = database.target.split(separator: ",").map { String($0.prefix { $0 != ":" }) }
        return broker.endpoints.allSatisfy { isLoopback($0.host) }
            && (!database.server.isRemote || hosts.allSatisfy(isLoopback))
            && Set(database.roles.map(\.name)).count <= 1
    }

    /// The warnings about what only production needs.
    static let productionFaults: Set<Fault> = [
        .userShared, .permissionWide, .tagWide, .guestPassword, .databaseRoleWide, .queueUnlimited, .databaseWithoutTLS,
        .keepaliveSlow, .programUserShared,
    ]

    /// The faults that are not reported.
    var excused: Set<Fault> { isDevelopment ? Self.productionFaults.subtracting(needs.required) : [] }

    /// What is wrong, errors first, each group in the order of its checks.
    var findings: [Finding] {
        let all = Checks(self).findings
        let excused = excused
        return Fault.Level.allCases.flatMap { level in
            all.filter { $0.fault.level == level && !excused.contains($0.fault) }
        }
    }

    /// The servers and the fleet that were checked, one line each.
    var overviewLines: [String] {
        var lines: [String] = []
        if let broker {
            let version = broker.server.map { ", RabbitMQ \($0.version)" } ?? ""
            let nodes = broker.server.map { ", \($0.nodes.count) \($0.nodes.count == 1 ? "node" : "nodes")" } ?? ""
            let hosts = broker.endpoints.map(\.description).joined(separator: ", ")
            lines.append("broker    \(hosts), virtual host \(broker.virtualHost)\(version)\(nodes)")
        }
        if let database {
            let version = database.server.version
            lines.append(
                "database  \(database.target), PostgreSQL \(version / 10_000).\(version % 10_000), \(database.schemaText)"
            )
        }
        if let fleet = database?.fleet {
            let (count, webs) = (fleet.workers.count(where: \.isDirect), fleet.workers.count(where: \.isRelay))
            var parts = ["\(count) \(count == 1 ? "worker" : "workers")"] + fleet.reports.compactMap(\.summary)
            if webs > 0 { parts.append("\(webs) gaia web") }
            parts.append(fleet.overview.leader.map { "leader \($0.name)" } ?? "no leader")
            lines.append("fleet     \(parts.joined(separator: ", "))")
        }
        return lines
    }
}

/// The end of the dispatcher's name in `gaia up` and in the demos. No host name can end like this.
package let developmentSuffix = "@development"

/// What the fleet needs from a deployment.
struct Needs: Sendable {
    let topology: AMQPTopology
    /// The subsystems that `gaia web` serves in every fleet.
    let webSubsystems: [String]
    let featureQueues: [String]
    var thresholds: Thresholds
    /// See ``DoctorConfiguration/required``.
    var required: Set<Fault> = []

    init(
        subsystems: Set<String>, hasWeb: Bool = false, parts: StatusParts = StatusParts(),
        thresholds: Thresholds = Thresholds()
    ) {
        // Only gaia web uses what the features add, and it declares that itself.
        topology = FleetBroker.topology(subsystems: subsystems).adding(hasWeb ? parts.topology : AMQPTopology())
        webSubsystems = parts.all.flatMap(\.webSubsystems)
        featureQueues = parts.topology.queues.map(\.name)
        self.thresholds = thresholds
    }
}
