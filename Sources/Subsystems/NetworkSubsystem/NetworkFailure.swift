import CurlClient
import FleetModel

extension JobFailure {
    /// The job is not at fault. It is retried later, when other jobs may have finished.
    static func overloaded(_ message: String) -> JobFailure {
        JobFailure(.throttled(retryAfter: .seconds(1)), code: "network.overloaded", message: message)
    }

    /// The failure of a lookup, or of a download after its last try in this attempt.
    init(_ error: CurlError) {
        if error.kind == .overloaded {
            self = .overloaded(error.message)
            return
        }
        let code =
            switch error.kind {
            case .resolve: "network.no-answer"
            case .connect: "network.unreachable"
            case .cancelled: "cancelled"
            default: "network.\(error.kind.rawValue)"
            }
        let isTransient = error.isTransient || error.kind == .closed || error.kind == .cancelled
        self.init(isTransient ? .transient : .permanent, code: code, message: error.description)
    }
}
