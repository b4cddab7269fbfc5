# Converts audio to WAV with FFmpeg, which the targets must have.
# FFmpeg needs a temporary file, because it cannot write the length into the header of a stream.
#
#     weir etl init etl_decode.yaml
#     weir etl bucket etl-ffmpeg ais://speech ais://speech-pcm --ext flac=wav
name: etl-ffmpeg
obj_timeout: 5m
runtime:
  image: local/command
  command: [sh, -c, 'f=$(mktemp) && trap "rm $f" EXIT && ffmpeg -loglevel error -y -i pipe: -f wav $f && cat $f']
