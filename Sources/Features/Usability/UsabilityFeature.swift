import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore

/// Finds learners who struggle, and shows them to their teacher.
package struct UsabilityFeature: Feature {
    package let name = "usability"
    package let schema: Schema? = .usability
    package let settings: [any SettingGroup.Type] = [UsabilitySettings.self]
    package let subsystems = [
        SubsystemFactory(name: "usability") {
            UsabilitySubsystem(try $0.settings.settings(UsabilitySettings.self), metrics: $0.metrics, pool: $0.pool)
        }
    ]

    package init() {}
}
