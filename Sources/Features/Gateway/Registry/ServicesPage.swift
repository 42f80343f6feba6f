import FleetPages
import FleetStore

/// The instances in the registry.
struct ServicesPage: PageBuilder {
    static let route = PageRoute(
        "/services", menu: "Services", needs: .grant(.view), page: { try await Self(context: $0).page() })

    let context: PageContext

    private func page() async throws -> WebPage {
        let rows = try await store.services().flatMap { service in
            service.instances.filter { matches($0.id) }.map { (instance: $0, health: service.health(of: $0)) }
        }
        func table(isFleet: Bool, empty: HTML) -> HTML {
            .table(
                ["Instance", "Health", "Address", "#Weight", "Details"],
                rows.filter { $0.instance.service.hasPrefix(ServiceInstance.reservedPrefix) == isFleet }, empty: empty,
                bytesMax: 30_000
            ) { instance, health in
                let tones: [String: Tone] = ["up": .good, "failing": .bad]
                return [
                    "<b>\(instance.id, max: 200)</b>", .badge(health, tones[health] ?? .warning),
                    "\(instance.endpoint)",
                    "\(instance.weight)", Self.details(of: instance),
                ]
            }
        }
        let services = table(isFleet: false, empty: "No services found. They register at <code>/v1/services</code>.")
        let processes = table(isFleet: true, empty: "No processes found.")
        return WebPage(
            title: "Services", menu: "/services", refresh: 2,
            content:
                "\(headingWithFilter("Services"))<section>\(services)</section>\(HTML.section("Fleet processes", processes))"
        )
    }

    private static func details(of instance: ServiceInstance) -> HTML {
        // Other services write their own metadata, so it must not become a link.
        if instance.service == "gaia-gateway", let url = instance.metadata["stats_url"],
            url.hasPrefix("http://") || url.hasPrefix("https://")
        {
            return "<a href='\(url)' rel='noreferrer'>HAProxy statistics</a>"
        }
        return "\(instance.metadata.map { "\($0) \($1)" }.sorted().joined(separator: " · "), max: 200)"
    }
}
