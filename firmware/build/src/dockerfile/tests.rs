use bramble_units::Ignore;
use proptest::{
    collection::vec,
    prelude::{prop_assert, proptest},
    sample::select,
};

use super::{CommandLine, Copy, Dockerfile, Instruction, MountKind, RunNetwork, Step};
use crate::substitution::Substitution;

fn parse(text: &str) -> Dockerfile {
    Dockerfile::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn one(text: &str) -> Instruction {
    let mut steps = Step::parse_all(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    assert_eq!(steps.len(), 1, "{text}");
    steps.remove(0).instruction
}

fn shell(text: &str) -> CommandLine {
    CommandLine::Shell(text.to_owned())
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn a_file_parses_into_stages_and_steps() {
    let file = parse(
        "\u{feff}# syntax=docker/dockerfile:1\n#escape = `\n\n# a comment\nARG V=1\r\n\
         from --platform=$BUILDPLATFORM golang:$V as Build\n  RUN a && `\n\n  # between\n    b `\n  c\n\
         FROM scratch\nCOPY --from=build /a /a\n",
    );
    assert_eq!((file.escape, file.arguments.len()), ('`', 1));
    let [build, last] = file.stages.as_slice() else { panic!("{file:?}") };
    assert_eq!((&*build.base, &*build.name), ("golang:$V", "build"));
    assert_eq!(build.platform, "$BUILDPLATFORM");
    assert_eq!(build.steps[0].text, "RUN a &&     b   c");
    assert_eq!((&*last.base, last.steps.len()), ("scratch", 1));
    for (target, count) in [("", 2), ("BUILD", 1), ("0", 1), ("1", 2)] {
        assert_eq!(file.stages_until(target).map(<[_]>::len), Some(count), "{target}");
    }
    assert_eq!(file.stages_until("none"), None);
}

#[test]
fn instructions_are_read_as_docker_reads_them() {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    for (text, expected) in [
        ("ENV A=b C=\"d e\" F=g\\ h", pairs(&[("A", "b"), ("C", "\"d e\""), ("F", "g\\ h")])),
        ("ENV A b  c=d", pairs(&[("A", "b  c=d")])),
        ("ENV A=", pairs(&[("A", "")])),
    ] {
        assert_eq!(one(text), Instruction::Env(expected), "{text}");
    }
    assert_eq!(one("CMD [\"a\", \"b\"] "), Instruction::Cmd(CommandLine::Exec(words(&["a", "b"]))));
    assert_eq!(one("CMD ['a']"), Instruction::Cmd(shell("['a']")));
    assert_eq!(one("cmd echo  \"x\""), Instruction::Cmd(shell("echo  \"x\"")));
    assert_eq!(one("ENTRYPOINT []"), Instruction::Entrypoint(CommandLine::Exec(Vec::new())));
    assert_eq!(one("VOLUME /a /b"), Instruction::Volume(words(&["/a", "/b"])));
    assert_eq!(one("VOLUME [\"/a b\"]"), Instruction::Volume(words(&["/a b"])));
    assert_eq!(
        one("ARG A B=c"),
        Instruction::Arg(vec![("A".to_owned(), None), ("B".to_owned(), Some("c".to_owned()))])
    );
    assert_eq!(
        one("COPY --chown=web:web --from=0 --link a b /c/"),
        Instruction::Copy(Copy {
            sources: words(&["a", "b"]),
            destination: "/c/".to_owned(),
            from: "0".to_owned(),
            owner: "web:web".to_owned(),
            ..Copy::default()
        })
    );
    assert_eq!(one("ONBUILD RUN x"), Instruction::Onbuild("RUN x".to_owned()));
    let Instruction::Healthcheck(check) =
        one("HEALTHCHECK --interval=1m30s --timeout=5s --retries=2 CMD curl x || exit 1")
    else {
        panic!("no healthcheck");
    };
    assert_eq!(check.command, Some(shell("curl x || exit 1")));
    assert_eq!((check.times[0].unwrap().as_secs(), check.retries), (90, 2));
    let Instruction::Run(run) =
        one("RUN --mount=type=cache,target=/c --mount=type=secret,id=x --network=none \
         --mount=type=tmpfs,target=/t,size=9 --mount=from=b,source=/s,target=/d make")
    else {
        panic!("no run");
    };
    let mounts: Vec<_> = run.mounts.iter().map(|mount| mount.resolve().unwrap()).collect();
    let kinds: Vec<_> = mounts.iter().map(|mount| mount.kind).collect();
    assert_eq!(run.network, RunNetwork::Nothing);
    assert_eq!(kinds, [MountKind::Cache, MountKind::Secret, MountKind::Tmpfs, MountKind::Bind]);
    assert_eq!((mounts[2].size, &*mounts[3].from, &*mounts[3].source), (9, "b", "/s"));
}

#[test]
fn heredocs_attach_to_their_instruction() {
    let file = parse(
        "FROM a\nRUN <<EOF\necho $A\n# no comment\nEOF\nCOPY <<-'a.txt' <<b /x/\n\tone\n\ta.txt\ntwo\nb\n\
         RUN cat <<< here $((1 << 2))\n",
    );
    let [run, copy, shift] = file.stages[0].steps.as_slice() else { panic!("{file:?}") };
    let Instruction::Run(run) = &run.instruction else { panic!("{run:?}") };
    assert_eq!(run.heredocs[0].content, "echo $A\n# no comment\n");
    let Instruction::Copy(copy) = &copy.instruction else { panic!("{copy:?}") };
    let texts: Vec<_> =
        copy.heredocs.iter().map(|it| (&*it.name, &*it.content, it.is_expanded)).collect();
    assert_eq!(texts, [("a.txt", "one\n", false), ("b", "two\n", true)]);
    assert_eq!((copy.sources.len(), &*copy.destination), (0, "/x/"));
    assert_eq!(shift.text, "RUN cat <<< here $((1 << 2))");
}

#[test]
fn syntax_errors_name_their_line() {
    for (text, line, reason) in [
        ("", 1, "no instructions"),
        ("# only\n", 1, "no instructions"),
        ("RUN x", 1, "begin with FROM"),
        ("ARG A", 1, "no FROM"),
        ("FROM a\nFOO b", 2, "unknown instruction: FOO"),
        ("FROM a b", 1, "one or three"),
        ("FROM a AS 1b", 1, "invalid name"),
        ("FROM a AS b\nFROM a AS B", 2, "duplicate stage name"),
        ("FROM a\n\nCOPY a", 3, "two arguments"),
        ("FROM a\nCOPY --parents=x a b", 2, "expected true or false"),
        ("FROM a\nENV A", 2, "two arguments"),
        ("FROM a\nENV A=b C", 2, "can't find ="),
        ("FROM a\nCMD [1]", 2, "strings only"),
        ("FROM a\nSHELL bash", 2, "JSON"),
        ("FROM a\nONBUILD ONBUILD RUN x", 2, "Chaining"),
        ("FROM a\nONBUILD FROM x", 2, "isn't allowed"),
        ("FROM a\nRUN <<EOF\nx", 2, "unterminated heredoc"),
        ("FROM a\nRUN --mount=type=cache,uid=me,target=/x y", 2, "invalid uid"),
        ("FROM a\nRUN --security=insecure y", 2, "--security"),
        ("FROM a\nHEALTHCHECK --interval=x CMD y", 2, "invalid duration"),
        ("FROM a\nHEALTHCHECK NONE y", 2, "no arguments"),
        ("# escape=x\nFROM a", 1, "invalid escape"),
        ("# escape=`\n# escape=`\nFROM a", 2, "only one escape"),
    ] {
        let error = Dockerfile::parse(text).expect_err(text);
        assert!(error.reason.contains(reason), "{text}: {error}");
        assert_eq!(error.line, line, "{text}");
    }
}

#[test]
fn pathological_files_parse_quickly() {
    let long = "A".repeat(super::MAX_DOCKERFILE_BYTES - 20);
    for text in [
        format!("FROM a\nRUN {long}"),
        format!("FROM a\nCMD {}", "[".repeat(500_000)),
        format!("FROM a\nRUN {}", "\\\n".repeat(500_000)),
        format!("FROM a\nENV {}", "A=\" ".repeat(250_000)),
        format!("FROM a\nRUN {}", "<<A ".repeat(250_000)),
        "FROM a\n".repeat(100_000),
        long.clone() + &long,
    ] {
        // Only the time matters, not the result.
        let started_at = std::time::Instant::now();
        drop(Dockerfile::parse(&text));
        assert!(started_at.elapsed().as_secs() < 5, "{}", &text[..20]);
    }
    assert!(Dockerfile::parse(&(long.clone() + &long)).unwrap_err().reason.contains("exceeds"));
}

/// Valid and invalid Dockerfile fragments.
const WORDS: [&str; 48] = [
    "FROM",
    "a",
    " AS ",
    "\n",
    "\n",
    "\n",
    " ",
    " ",
    "RUN ",
    "COPY ",
    "ADD ",
    "ENV ",
    "ARG ",
    "CMD ",
    "USER ",
    "ENTRYPOINT ",
    "HEALTHCHECK ",
    "ONBUILD ",
    "LABEL ",
    "SHELL ",
    "VOLUME ",
    "EXPOSE ",
    "WORKDIR ",
    "STOPSIGNAL ",
    "# escape=`\n",
    "#",
    "\\\n",
    "`\n",
    "<<EOF",
    "<<-'E F'",
    "EOF\n",
    "[\"a\", \"b\"]",
    "[",
    "\"",
    "'",
    "$",
    "${",
    "}",
    ":-",
    "%",
    "/",
    "--mount=type=bind,from=",
    "--from=0 ",
    "--chown=",
    "=",
    "\u{0}",
    "é",
    "9",
];

proptest! {
    #[test]
    fn any_file_is_read_without_a_panic(words in vec(select(&WORDS[..]), 0..60)) {
        let text = words.concat();
        for text in [text.clone(), format!("FROM a\n{text}")] {
            let Ok(file) = Dockerfile::parse(&text) else { continue };
            let value = |name: &str| (name.len() < 3).then(|| "x/$y".to_owned());
            let substitution = Substitution { escape: file.escape, value: &value };
            for step in file.stages.iter().flat_map(|stage| &stage.steps) {
                let _ = step.instruction.clone().substitute(&substitution);
            }
        }
        let ignore = Ignore::parse(&text);
        prop_assert!(!Ignore::default().is_ignored(&text));
        let _ = ignore.is_ignored(&text);
    }
}
