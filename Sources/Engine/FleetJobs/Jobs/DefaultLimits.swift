/// The defaults of the settings `limits.…`. The test kit, which reads no settings, applies them too.
package enum DefaultLimits {
    /// The largest payload of a job.
    package static let payloadBytes = 1 << 20
    /// The largest output of a job or a step.
    package static let outputBytes = 1 << 20
}
