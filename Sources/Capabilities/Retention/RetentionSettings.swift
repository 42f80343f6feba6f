import FleetModel

/// The settings `retention.…`.
extension Retention: SettingGroup {
    package static let sections = [
        "retention":
            "How long finished jobs are kept. Until then a repeat with the same key runs nothing. A dispatcher stores these for the whole fleet (docs/scaling.md)."
    ]

    package static let settings: [Setting<Retention>] = [
        .number(
            "retention.succeeded_hours", \.succeededHours, 1...hoursMax,
            "How long succeeded or cancelled jobs are kept."
        ).fleetWide,
        .number("retention.discarded_hours", \.discardedHours, 1...hoursMax, "Discarded jobs.")
            .fleetWide,
        .number(
            "retention.details_hours", \.detailsHours, 1...hoursMax,
            "Payloads, outputs, steps and logs of jobs that cannot run again. At the latest they go with their job."
        ).fleetWide,
        .value(
            "retention.types", \.rules, .list,
            example: "[mail.send.v1 details=10m succeeded=1d, api discarded=7d]",
            "Other times for some types or subsystems. To remove all that the fleet has, write none."
        ) { $0 == "none" ? [:] : try rules(parsing: $0) }.fleetWide,
    ]
}
