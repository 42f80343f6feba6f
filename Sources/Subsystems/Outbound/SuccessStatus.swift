extension StatusRules {
    /// Whether a status means success for a job that does not list the ones that it expects.
    ///
    /// - Parameter retried: the job's `retry_status`.
    package static func isSuccess(_ status: Int, retried: [Int]?) -> Bool {
        (200...299).contains(status) && retried?.contains(status) != true
    }
}
