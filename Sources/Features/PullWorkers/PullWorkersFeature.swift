import FleetHost
import FleetModel
import FleetStore
import FleetWeb

/// Workers in any language, which claim jobs over HTTP.
package struct PullWorkersFeature: Feature {
    package let name = "pull-workers"
    package let schema: Schema? = .pullWorkers
    package let settings: [any SettingGroup.Type] = [PullSettings.self]

    package init() {}
}
