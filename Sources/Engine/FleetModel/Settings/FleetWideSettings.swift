import Synchronization

/// The settings that hold for the whole fleet, as this process has last read them from the ledger.
///
/// ```
///  a process that has such a setting ──at its start──▶ gaia.setting ──every few seconds──▶ all processes
/// ```
///
/// So a process without the setting does not fall back to the default, and two processes cannot disagree for long.
package final class FleetWideSettings: Sendable {
    /// How often a process reads them.
    package static let interval: Duration = .seconds(5)

    private let texts = Mutex<[String: String]>([:])

    package init() {}

    /// - Parameter stored: by key, as they are written in a settings file.
    package func replace(with stored: [String: String]) { texts.withLock { $0 = stored } }

    /// A copy of `own` with the fleet's values.
    ///
    /// - Throws: if this release cannot read one of them.
    package func applied<Group: SettingGroup>(to own: Group) throws(InvalidSetting) -> Group {
        let stored = texts.withLock { $0 }
        var group = own
        for setting in Group.settings where setting.description.isFleetWide {
            guard let text = stored[setting.description.key] else { continue }
            do { try setting.apply(&group, text, nil) } catch {
                throw InvalidSetting("the fleet has '\(text)' as \(setting.description.key): \(error)")
            }
        }
        return group
    }

    /// The fleet's value of a setting that is a number.
    package func number(_ key: String) -> Int? { texts.withLock { $0[key] }.flatMap { Int($0) } }
}
