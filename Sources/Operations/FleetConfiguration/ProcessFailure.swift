import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import PostgresClient
import SchedulesCapability

/// An error with its own exit status.
package protocol ExitStatusError: Error {
    var exitStatus: ProcessFailure.Status { get }
    /// What to print. The default is the error's description.
    var text: String { get }
    /// Whether the description has several lines, such as the end of a server's log.
    var hasLines: Bool { get }
}

extension ExitStatusError {
    package var text: String { "\(self)" }
    package var hasLines: Bool { false }
}

/// An error that ends a process: an exit status for scripts, and a text for people that says what to do.
package struct ProcessFailure: Error, CustomStringConvertible {
    /// The exit statuses. The numbers are from sysexits.h.
    package enum Status: Int32, Sendable {
        case workFailed = 1
        case usage = 64
        /// The request is valid, but it is not possible in the current state.
        case refused = 65
        case notFound = 66
        case unavailable = 69
        case internalError = 70
        case configuration = 78
    }

    package let status: Status
    package let description: String
    package private(set) var hasLines = false

    package init(_ status: Status, _ description: String) {
        self.status = status
        self.description = description
    }

    /// Converts an error of any of our libraries.
    package init(_ error: any Error) {
        switch error {
        case let failure as ProcessFailure: self = failure
        case let error as any ExitStatusError:
            (status, description, hasLines) = (error.exitStatus, error.text, error.hasLines)
        case is ConfigurationError, is UnfitType, is ScheduleRefusal:
            (status, description) = (.configuration, "\(error)")
        case is NotReady, is BrokerNotReady, is TableLock: (status, description) = (.unavailable, "\(error)")
        case is RegistrationRefused: (status, description) = (.refused, "\(error)")
        case is UnknownZone: (status, description) = (.usage, "\(error)")
        case let error as AMQPError:
            let advice = RequiredRole.text(for: error) ?? "check amqp.url (GAIA_AMQP_URL)"
            (status, description) = (.unavailable, "the broker: \(error); \(advice)")
        // The ledger's own functions raise these two, with messages for people.
        case let error as PostgresError where error.sqlState == "22023": (status, description) = (.usage, error.advice)
        case let error as PostgresError where error.sqlState == "54000":
            (status, description) = (.refused, error.advice)
        case let error as PostgresError where error.concernsData:
            (status, description) = (.refused, "the database rejected a value: \(error)")
        case is PostgresError where DatabaseFault.isDiskFull(error):
            (status, description) = (.unavailable, "the database's disk is full: \(error); free or add space there")
        case let error as PostgresError:
            let suspect =
                switch error {
                case _ where DatabaseFault.isLock(error): "pg_stat_activity"
                case _ where error.isTransient: "database.url (GAIA_DATABASE_URL), and \(DatabaseFault.whyDown)"
                default: "database.url (GAIA_DATABASE_URL)"
                }
            let advice = RequiredRole.text(for: error) ?? "check \(suspect)"
            (status, description) = (.unavailable, "the database: \(error); \(advice)")
        default: (status, description) = (.internalError, error.explanation)
        }
    }
}

extension PostgresError {
    fileprivate var advice: String { hint.map { "\(message); \($0)" } ?? message }

    /// Whether a value that we sent caused the error. SQLSTATE 22 is a data exception, 23 a violated constraint, 54 an exceeded
    /// limit.
    fileprivate var concernsData: Bool { ["22", "23", "54"].contains { sqlState?.hasPrefix($0) == true } }
}
