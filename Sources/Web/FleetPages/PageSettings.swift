import FleetModel
import FleetOperator
import FleetStore
import FleetWeb

/// The settings `pages.…`.
package struct PageSettings: SettingGroup {
    package var hiddenTypes: [String] = []
    package var traceURL: String?
    package var managementURL: String?
    /// How long a browser stays signed in with a token or an account.
    let session: Duration = .seconds(12 * 3_600)
    /// How long a browser stays signed in with a one-time code.
    let deviceDays = 90
    /// Without a slash at its end.
    package var url: String?
    package var timeout: Duration = .seconds(5)

    package init() {}

    package static let sections = ["pages": "The pages that gaia web serves."]

    package static let settings: [Setting<PageSettings>] = [
        .value(
            "pages.hidden_types", \.hiddenTypes, .list, example: "[api.request.v1, mail]",
            "Types and subsystems whose payloads, results, errors and subjects no page shows; all for every type."
        ) { text in
            let names = SettingDescription.parts(of: text)
            for name in names where !JobType.isSubsystem(name) { _ = try JobType(validating: name) }
            return names
        }.fleetWide,
        .value(
            "pages.trace_url", \.traceURL, example: "http://localhost:16686/trace/TRACE",
            "The address of a trace in your tracing tool. TRACE stands for its id."
        ) { text -> String? in
            guard text.hasPrefix("http://") || text.hasPrefix("https://"), text.contains("TRACE") else {
                throw InvalidSetting("it must be an HTTP address that contains the word TRACE")
            }
            return text
        },
        .value(
            "pages.management_url", \.managementURL, example: "https://rabbitmq.example.org",
            "Where people open RabbitMQ's management UI. The default is management.url."
        ) { text -> String? in
            guard text.wholeMatch(of: #/https?://[^/@]+(/.*)?/#) != nil else {
                throw InvalidSetting("it must be an HTTP address without a user, such as https://rabbitmq.example.org")
            }
            return text
        },
        .value(
            "pages.url", \.url, example: "https://fleet.example.org",
            "Where people open the pages. QR codes and OpenID Connect need it."
        ) { text -> String? in
            guard let match = text.wholeMatch(of: #/(https?://[A-Za-z0-9.:\[\]\-]{1,260})/?/#) else {
                throw InvalidSetting("it must be an HTTP address without a path, such as https://fleet.example.org")
            }
            return String(match.1)
        },
        .duration(
            "pages.timeout_ms", \.timeout, 100...120_000, "The time limit for each database query of a page."),
    ]

    /// The same settings, which also hide the types that the fleet hides now.
    package func following(_ fleet: FleetWideSettings) -> PageSettings {
        var settings = self
        do {
            settings.hiddenTypes += try fleet.applied(to: PageSettings()).hiddenTypes.filter {
                !hiddenTypes.contains($0)
            }
        } catch {
            settings.hiddenTypes = ["all"]
        }
        return settings
    }

    /// What a caller can see of jobs.
    ///
    /// - Parameters:
    ///   - privateTypes: like the hidden types, they need the grant `read`.
    ///   - isPage: pages show the hidden types to nobody.
    package func access(of caller: Caller, privateTypes: [String], isPage: Bool) -> JobAccess {
        var access = JobAccess()
        let hidden = hiddenTypes.map { $0 == "all" ? "*" : $0 }
        (access.readable, access.seesAll, access.user) = (caller.scopes(of: "read"), caller.has(.view), caller.user)
        (access.hidden, access.concealed) = (hidden + privateTypes, isPage ? hidden : [])
        return access
    }
}
