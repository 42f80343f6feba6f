import FleetModel

/// The settings `usability.…`.
package struct UsabilitySettings: SettingGroup {
    package var keepsMetrics = true
    package var detects = true
    package var hasPages = true
    package var requiresConsent = false
    package var retentionDays = 90
    /// How long snapshots of classes are kept.
    package let snapshotDays = 7

    package init() {}

    package static let sections = [
        "usability": "Data about learners. All but pages hold for the whole fleet (docs/scaling.md)."
    ]

    package static let settings: [Setting<UsabilitySettings>] = [
        .flag(
            "usability.metrics", \.keepsMetrics,
            "Whether the events of learners are kept for the view usability.events. Detection also works without them."
        ).fleetWide,
        .flag(
            "usability.detection", \.detects,
            "Whether the fleet looks for learners who struggle. Without it, only a request for help raises an alert."
        ).fleetWide,
        .flag("usability.pages", \.hasPages, "Whether gaia web serves the teacher's pages."),
        .flag(
            "usability.require_consent", \.requiresConsent,
            "Store nothing about a learner before 'gaia usability consent add'."
        ).fleetWide,
        .number(
            "usability.retention_days", \.retentionDays, 7...3_650, "How long events, alerts and ratings are kept."
        ).fleetWide,
    ]
}
