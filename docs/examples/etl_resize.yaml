# Resizes the images in tar shards with ImageMagick, which the targets must have.
#
#     weir etl init etl_resize.yaml
#     weir etl bucket etl-mogrify ais://shards ais://shards-small
name: etl-mogrify
obj_timeout: 5m
runtime:
  image: local/command
  command: [sh, -c, "tar x && mogrify -resize '224x224!' *.jpg && tar c *"]
