import FleetPages
import FleetStore

/// The instances in the registry.
struct ServicesPage: PageBuilder {
    static let route = PageRoute(
        "/services", menu: "Services", needs: .grant(.view), page: { try await Self(context: $0).page() })

    private static let noticesMax = 20

    let context: PageContext

    private func page() async throws -> WebPage {
        let (known, routes) = try await (store.instances(), store.gatewayState().routes)
        let absent = Set(routes.compactMap(\.service)).subtracting(known.map(\.service))
        let notices: [HTML] = absent.filter { matches($0 + "/") }.sorted().prefix(Self.noticesMax).map {
            .notice(.bad, "<b>The service \($0, max: 200) has a route, but no instance.</b>")
        }
        let rows = known.filter { matches($0.id) }
        func table(isFleet: Bool, empty: HTML) -> HTML {
            .table(
                ["Instance", "Health", "Address", "#Last seen", "#Weight", "Details"],
                rows.filter { $0.service.hasPrefix(ServiceInstance.reservedPrefix) == isFleet }, empty: empty,
                bytesMax: 30_000
            ) { instance in
                let tones: [ServiceInstance.State: Tone] = [.up: .good, .failing: .bad]
                return [
                    "<b>\(instance.id, max: 200)</b>",
                    .badge(instance.state.rawValue, tones[instance.state] ?? .warning),
                    "\(instance.endpoint)", .time(instance.lastSeenAt), "\(instance.weight)",
                    Self.details(of: instance),
                ]
            }
        }
        let services = table(isFleet: false, empty: "No services found. They register at <code>/v1/services</code>.")
        let processes = table(isFleet: true, empty: "No processes found.")
        return WebPage(
            title: "Services", menu: "/services", refresh: 2,
            content:
                "\(headingWithFilter("Services"))\(for: notices, { $0 })<section>\(services)</section>\(HTML.section("Fleet processes", processes))"
        )
    }

    private static func details(of instance: ServiceInstance) -> HTML {
        if instance.metadata.isEmpty { return "" }
        return "\(instance.metadata.map { "\($0) \($1)" }.sorted().joined(separator: " · "), max: 200)"
    }
}
