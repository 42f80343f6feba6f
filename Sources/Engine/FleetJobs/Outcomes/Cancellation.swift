extension Error {
    /// Whether this error means that the job or its attempt is being stopped. If so, let it pass, and do not treat it as a failure.
    ///
    /// ```swift
    /// do {
    ///     try await context.call("ship", Ship(order))
    /// } catch where !error.isCancellation {
    ///     try await context.step("apologize") { print("We cannot ship your order.") }
    /// }
    /// ```
    ///
    /// It is true after a cancel, a deadline, a timeout, a shutdown or a lost claim. It is also true if the attempt ends for a wait
    /// (``JobSuspension``), and if a branch of `all` or `first` is stopped. An error that contains such an error counts too.
    ///
    /// Other libraries report a cancellation with errors of their own. So in a handler whose task is cancelled or whose attempt is
    /// suspended, it is true for every error.
    ///
    /// It is false if another job was cancelled, such as a called child. That is a failure, which you can handle.
    public var isCancellation: Bool {
        if let context = JobContext.current, Task.isCancelled || context.steps?.isSuspended == true { return true }
        return isCausedByStop
    }

    /// The part of ``isCancellation`` that depends only on the error.
    var isCausedByStop: Bool {
        hasCause { cause in
            cause is CancellationError || cause is JobCancellation || cause is JobSuspension || cause is BranchStopped
                || cause is ClaimLost || (cause as? JobFailure)?.isFromCancellation == true
        }
    }

    /// Whether this error, or one that it contains, passes the test.
    ///
    /// Swift has no protocol for an error that wraps another. So this looks at stored properties and the payloads of enums, the
    /// outer ones first. It does not look into objects other than errors, because other tasks may be changing them.
    func hasCause(where test: (any Error) -> Bool) -> Bool {
        // An error can contain a large value, or itself.
        let (valuesMax, childrenMax) = (1_000, 50)
        var values: [Any] = [self]
        var index = 0
        while index < min(values.count, valuesMax) {
            let value = values[index]
            index += 1
            let error = value as? any Error
            if let error, test(error) { return true }
            var mirror: Mirror? = Mirror(reflecting: value)
            if error == nil, mirror?.displayStyle == .class { continue }
            while let level = mirror {
                values += level.children.prefix(childrenMax).map(\.value)
                mirror = level.superclassMirror
            }
        }
        return false
    }
}
