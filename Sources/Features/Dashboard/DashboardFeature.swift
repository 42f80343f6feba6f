import FleetDashboard
import FleetHost
import FleetModel

/// Pages for the people who run the fleet.
package struct DashboardFeature: Feature {
    package let name = "dashboard"
    package let settings: [any SettingGroup.Type] = [DashboardSettings.self]

    package init() {}
}
