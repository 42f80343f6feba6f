import DashboardFeature
import FilesFeature
import FleetConfiguration
import FleetHost
import FleetStore
import GAIAFleetSubsystems
import GatewayFeature
import JobsAPIFeature
import LiveFeature
import MemoryFeature
import PullWorkersFeature
import SessionsFeature
import UsabilityFeature

extension Features {
    /// The features of `gaia`. Each comes after those that it requires.
    package static let standard = Features(
        [
            JobsAPIFeature(),
            LiveFeature(),
            PullWorkersFeature(),
            SessionsFeature(),
            GatewayFeature(),
            DashboardFeature(),
            FilesFeature(),
            MemoryFeature(),
            UsabilityFeature(),
        ], subsystems: SubsystemFactory.builtIn, settings: SubsystemFactory.builtInSettings,
        schemas: [SubsystemFactory.builtInSchema], prerelease: .standard)
}
