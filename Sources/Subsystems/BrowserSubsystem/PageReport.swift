import Outbound

/// What else a page did: dialogs, pop-ups and so on. Part of the output of both job types.
package struct PageReport: Codable, Sendable, Hashable {
    package struct Dialog: Codable, Sendable, Hashable {
        /// `alert`, `confirm`, `prompt` or `beforeunload`.
        package let type: String
        package let message: String
        package let accepted: Bool
    }

    /// The first ``dialogsMax`` dialogs, in order, and the total number.
    package internal(set) var dialogs: [Dialog] = []
    package internal(set) var dialogsTotal = 0
    /// The number of new tabs that no step has asked for. Each was closed at once.
    package internal(set) var popups = 0
    /// The numbers of downloads and file choosers that no step has asked for.
    package internal(set) var deniedDownloads = 0
    package internal(set) var ignoredFileChoosers = 0
    /// Hosts to which the page's connections were refused.
    package internal(set) var refusedHosts: [String] = []
    /// The first ``consoleErrorsMax`` console errors, and the total number; absent if not requested.
    package internal(set) var consoleErrors: [String]?
    package internal(set) var consoleErrorsTotal: Int?

    enum CodingKeys: String, CodingKey {
        case dialogs, popups
        case dialogsTotal = "dialogs_total"
        case deniedDownloads = "denied_downloads"
        case ignoredFileChoosers = "ignored_file_choosers"
        case refusedHosts = "refused_hosts"
        case consoleErrors = "console_errors"
        case consoleErrorsTotal = "console_errors_total"
    }

    static let dialogsMax = 20
    static let consoleErrorsMax = 50
    static let refusedHostsMax = 50
    static let textCharactersMax = 500

    mutating func remove(_ secrets: UsedSecrets, noting withheld: inout [String]?) throws {
        if try secrets.withhold(dialogs, as: "report.dialogs", in: &withheld) { dialogs = [] }
        if try secrets.withhold(refusedHosts, as: "report.refused_hosts", in: &withheld) { refusedHosts = [] }
        try secrets.remove(&consoleErrors, as: "report.console_errors", in: &withheld)
    }
}

/// The first errors in a page's console, and their total number.
struct ConsoleErrors: Sendable {
    let secrets: UsedSecrets
    private(set) var first: [String] = []
    private(set) var total = 0

    mutating func add(_ text: String) {
        total += 1
        guard first.count < PageReport.consoleErrorsMax else { return }
        first.append(secrets.prefix(PageReport.textCharactersMax, of: String(text.prefix { !$0.isNewline })))
    }
}
