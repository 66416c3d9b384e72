//! Which stages a target needs. A stage can refer only to earlier stages, so there are no cycles.

use std::collections::BTreeSet;

use crate::{
    dockerfile::{Instruction, Stage},
    substitution::{Substitution, SubstitutionError},
};

/// Finds a stage by name, or by number if `allow_index`: `--from` accepts numbers, `FROM` does not.
pub(crate) fn position(stages: &[Stage], name: &str, allow_index: bool) -> Option<usize> {
    let is_named = |stage: &Stage| !name.is_empty() && stage.name.eq_ignore_ascii_case(name);
    let number = name.parse::<usize>().ok().filter(|number| allow_index && *number < stages.len());
    stages.iter().position(is_named).or(number)
}

/// The positions of `target` and the stages that it depends on. References in `ONBUILD` triggers
/// and in a mount's variables are not included: they are known only once the stage runs.
pub(crate) fn required(
    stages: &[Stage],
    target: usize,
    globals: &Substitution<'_>,
) -> Result<BTreeSet<usize>, SubstitutionError> {
    let mut required = BTreeSet::from([target]);
    for (index, stage) in stages.iter().enumerate().rev() {
        if !required.contains(&index) {
            continue;
        }
        let earlier = &stages[..index];
        required.extend(position(earlier, &globals.apply(&stage.base)?, false));
        for step in &stage.steps {
            match &step.instruction {
                Instruction::Copy(copy) => required.extend(position(earlier, &copy.from, true)),
                Instruction::Run(run) => required.extend(
                    run.mounts.iter().filter_map(|mount| position(earlier, mount.origin()?, true)),
                ),
                _ => {}
            }
        }
    }
    Ok(required)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dockerfile::Dockerfile;

    #[test]
    fn only_referenced_stages_are_required() {
        let text = "FROM x\nFROM x AS a\nFROM x\nFROM x AS b\nCOPY --from=2 / /\nFROM a AS unused\n\
                    FROM $BASE\nCOPY a /\nRUN --mount=from=B,target=/b true\n";
        let stages = Dockerfile::parse(text).unwrap().stages;
        let value = |_: &str| Some("a".to_owned());
        let globals = Substitution { escape: '\\', value: &value };
        assert_eq!(required(&stages, 5, &globals).unwrap(), BTreeSet::from([1, 2, 3, 5]));
        assert_eq!(required(&stages, 4, &globals).unwrap(), BTreeSet::from([1, 4]));
    }
}
