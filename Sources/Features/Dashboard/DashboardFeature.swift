import FleetConfiguration
import FleetHost
import FleetPages

/// Pages for the people who run the fleet.
package struct DashboardFeature: Feature {
    package let name = "dashboard"

    package init() {}

    package func pages(_ setup: PageSetup, settings _: FleetConfiguration) -> PagePart? {
        Dashboard(setup).part
    }
}
