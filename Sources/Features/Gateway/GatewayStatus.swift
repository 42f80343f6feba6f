import AMQPClient
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird

/// The answer to `GET /api/status` of a gateway, which passes the request on to `gaia web`.
///
/// Anybody learns whether all is well, as a status page needs it. Only a token with a grant gets the names of services and the counts.
/// Neither answer has an address or a job.
final class GatewayStatus: Sendable {
    /// Every gateway has this route, unless an operator adds one with the same name.
    static let route = GatewayRoute(prefix: "/api/status", web: path, isPublic: true)
    private static let path = "/v1/gateway/status"

    private let authenticator: Authenticator
    /// Requests without a token cannot cause more than one read in five seconds.
    private let documents: CachedRead<(brief: [UInt8], whole: [UInt8])>

    init(_ context: WebContext) {
        authenticator = context.authenticator
        let operations = OperationContext(
            settings: context.settings, store: context.store, caller: nil, amqp: context.configuration.amqp)
        documents = CachedRead(for: .seconds(5)) { try await retryingOnce { try await Self.read(operations) } }
    }

    var routes: RouteGroup {
        RouteGroup(Self.path, [Route(.get, needs: .anyone, about: .showGatewayStatus) { try await self.answer($0) }])
    }

    private func answer(_ call: HTTPCall) async throws -> Response {
        guard call.headers.contains(.authorization) else { return .json(.ok, try await documents.value().brief) }
        let caller = try await authenticator.caller(
            call.headers, queryToken: nil, from: call.channel.remoteAddress?.ipAddress)
        if !caller.has(.view) { try caller.require(Self.route.grant) }
        return .json(.ok, try await documents.value().whole)
    }

    private static func read(_ context: OperationContext) async throws -> (brief: [UInt8], whole: [UInt8]) {
        let store = context.store
        let (instances, fleet) = try await (store.instances(), store.fleetState())
        var services = Dictionary(grouping: instances, by: \.service)
        let routed = Set(try await store.gatewayState().routes.compactMap(\.service))
        for name in routed where services[name] == nil { services[name] = [] }
        func isServed(_ name: String) -> Bool {
            services[name, default: []].contains { $0.state == .up || $0.state == .doubtful }
        }
        let isStuck: Bool
        do { isStuck = try await ShowStatus(quick: true).run(in: context).isBad } catch is AMQPError { isStuck = true }
        let status = routed.allSatisfy(isServed) && !isStuck ? "pass" : "warn"
        let discarded = fleet.deadJobs
        let whole = JSONWriter.object { json in
            json.member("status", status)
            json.beginObject("services")
            for (name, instances) in services.sorted(by: { $0.key < $1.key }) {
                let counts = [ServiceInstance.State.up, .draining, .doubtful, .failing].map { state in
                    "\"\(state.rawValue)\":\(instances.count { $0.state == state })"
                }
                json.member(named: name, json: "{\(counts.joined(separator: ","))}")
            }
            json.endObject()
            json.beginObject("fleet")
            json.member("workers", fleet.workers)
            json.member("jobs_scheduled", fleet.scheduledJobs)
            json.member("jobs_overdue", fleet.overdue)
            json.member("jobs_discarded", discarded)
            let isExact = max(fleet.scheduledJobs, fleet.overdue, discarded) < FleetStore.countMax
            json.member("counts_are_exact", json: "\(isExact)")
            json.endObject()
        }
        return (JSONWriter.object { $0.member("status", status) }.bytes, whole.bytes)
    }
}

extension RouteDescription {
    fileprivate static let showGatewayStatus = RouteDescription(
        "showGatewayStatus", .registry,
        "Show whether the services and the fleet work. A gateway serves this as `/api/status`. `services` and `fleet` need a token with the grant `view` or `route:/api/status`.",
        returns: .object(
            required: [
                "status": .choice(
                    ["pass", "warn"],
                    "`warn` if the service of a route has no instance, or if `gaia status --check` fails because jobs are stuck."
                )
            ],
            optional: [
                "services": .map(
                    of: .object(required: [
                        "up": .integer(), "draining": .integer(), "doubtful": .integer(), "failing": .integer(),
                    ]), "The instances of each service."),
                "fleet": .object(required: [
                    "workers": .integer(), "jobs_scheduled": .integer(), "jobs_overdue": .integer(),
                    "jobs_discarded": .integer(),
                    "counts_are_exact": .boolean("If false, counts from 10,000 on are estimates or lower bounds."),
                ]),
            ]), errors: [401, 403, 429, 503])
}
