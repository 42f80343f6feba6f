import AMQPClient
import FleetConfiguration
import FleetModel
import FleetPages
import FleetStatus
import FleetWeb

/// A part of `gaia web` whose pages need its state. Other pages come from ``Feature/pages(_:settings:)``.
package protocol WebPartWithPages: WebPart {
    var pagePart: PagePart { get }
}

extension FleetConfiguration {
    /// The address of the broker's management plugin; nil if none is configured.
    package func management(fallback: AMQPConfiguration) throws -> ManagementAddress? {
        guard let managementURL else { return nil }
        do { return try ManagementAddress(url: managementURL, fallback: fallback) } catch {
            throw ConfigurationError("management.url", "\(error)")
        }
    }

    package func statusParts() throws -> StatusParts {
        StatusParts(
            try features.on.compactMap { try $0.status(self) }, schemas: features.schemas,
            topology: features.addedTopology, offSubsystems: features.offSubsystems, workerNeeds: features.workerNeeds)
    }

    /// The setting `pages.url`.
    package func siteURL() throws -> String? { try settings(PageSettings.self).url }

    /// The pages of all features that are on.
    package func site(_ http: HTTPConfiguration, beside webParts: [any WebPart] = []) throws -> Site {
        let pages = try settings(PageSettings.self)
        let added = webParts.compactMap { ($0 as? any WebPartWithPages)?.pagePart }
        return try Site(
            http, pages, parts: features.on.compactMap { try $0.pages(http, settings: self) } + added,
            privateTypes: features.all.flatMap(\.privateTypes), provider: OpenIDProvider(self, site: pages.url),
            logger: logger)
    }
}
