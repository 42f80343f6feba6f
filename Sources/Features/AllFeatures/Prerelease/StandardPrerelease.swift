import FleetStore

extension Prerelease {
    /// The schemas of commit cd6d4786. The scripts of this folder lead from them to the tables of release 0.1.0, where the ordinary
    /// migrations begin. So they do not change when a table does.
    static let standard = Prerelease(
        engineFunctionsHash: 2_849_098_712_290_211_156, check: EmbeddedText.prerelease_check_sql,
        conversion: [
            EmbeddedText.prerelease_begin_sql, EmbeddedText.prerelease_tables_sql, EmbeddedText.prerelease_values_sql,
            EmbeddedText.prerelease_features_sql, EmbeddedText.prerelease_end_sql,
        ])
}
