import AMQPClient
import FleetConfiguration
import FleetDoctor
import FleetHost
import FleetModel
import FleetStatus
import FleetWeb
import HTTPTypes

/// The checks of `gaia doctor`.
package struct CheckDeployment: FleetOperation {
    package struct Answer: Codable, Sendable {
        package struct Entry: Codable, Sendable { package let code, level, place, message, remedy: String }

        package var seen: [String]
        package var findings: [Entry]
        package let unseen, unreachable: [String]
    }

    package static let endpoint = Endpoint(
        .get, "/v1/checks", needs: .grant(.view), .admin, "Check the deployment; see docs/reference/doctor.md.",
        members: [
            "subsystems": "Further subsystems whose queues must exist, separated by commas.",
            "required": "Codes to report even in a development fleet, separated by commas; or `all`.",
        ], errors: [409, 422], timeout: .seconds(300), share: share)
    /// Each opens connections to both servers.
    private static let share = Share("checks of the deployment", total: 4, perPrincipal: 2)
    let subsystems, required: String?

    package init(subsystems: [String], required: [String]) {
        (self.subsystems, self.required) = (subsystems.joined(separator: ","), required.joined(separator: ","))
    }

    package func run(in context: OperationContext) async throws -> Answer {
        var answer = try await performDirectly(context.settings)
        answer.seen.append("These checks ran in gaia web, with its settings and its permissions.")
        return answer
    }

    /// It needs no store, because it also reports a database that is down or has no schema.
    package func performDirectly(_ settings: FleetConfiguration) async throws -> Answer {
        func list(_ text: String?) -> [String] { (text ?? "").split(separator: ",").map { String($0) } }
        let (others, codes, faults) = (list(subsystems), list(required), settings.features.faults)
        guard others.count <= 100, others.allSatisfy({ JobType.isSubsystem($0) }),
            codes.allSatisfy({ code in code == "all" || faults.contains { $0.code == code } })
        else {
            throw Problem(.unprocessableContent, "name at most 100 subsystems, and only codes that the fleet knows")
        }
        let amqp = try settings.amqp("gaia doctor")
        var configuration = DoctorConfiguration(
            amqp: amqp, database: try settings.database("gaia doctor"),
            management: try settings.management(fallback: amqp),
            subsystems: settings.features.subsystems + others, parts: try settings.statusParts())
        configuration.required = Set(faults.filter { codes.contains("all") || codes.contains($0.code) })
        let report = await FleetDoctor(configuration, logger: settings.logger).examine()
        let findings = report.findings.map {
            Answer.Entry(
                code: $0.fault.code, level: $0.fault.level.rawValue, place: $0.place, message: $0.message,
                remedy: $0.remedy)
        }
        return Answer(seen: report.seen, findings: findings, unseen: report.notChecked, unreachable: report.unreachable)
    }
}

extension Features {
    /// Includes the faults of features that are off, so that a script works with any settings.
    package var faults: [Fault] { Fault.ofEngine + all.flatMap(\.faults) }
}
